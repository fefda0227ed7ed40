//! What `shoal store adopt` takes. It deletes nothing, and takes from another cluster only if that is named.

use api::v1::{AdoptQuery, DataOwner, ErrorDetail};
use model::{Code, data_parts::DataKind};
use state::{State, command::Claim};
use storage::Holding;

use super::{
    claims::{Claims, DeclaredPart, Inventory, declared_parts, part_claim},
    unknown::{self, Found},
};

#[derive(Debug, Default)]
pub struct Adoptions {
    /// Each bucket or topic with the data that it gets.
    pub taken: Vec<(DeclaredPart, Found)>,
    /// Why other data under a declared name stays where it is, with the remedy.
    pub skipped: Vec<String>,
}

/// # Errors
/// `query` names data, a target or a cluster that is not there.
pub fn plan(state: &State, claims: &Claims, inventories: &[Inventory], query: &AdoptQuery) -> Result<Adoptions, ErrorDetail> {
    let from = query.from.as_deref();
    let mut unknown = unknown::list(state, claims, inventories);
    if let Some(id) = &query.id {
        return plan_one(state, inventories, unknown::named(&unknown, id, from)?, query);
    }
    if query.to.is_some() || query.replace {
        return Err(ErrorDetail::new(
            Code::E0408,
            "`to` and `replace` are for data that is named by its id",
            "`shoal store unknown` lists the ids",
        ));
    }
    unknown.retain(|found| matches!(found.claim, Claim::Part { .. }));
    let mut adoptions = Adoptions::default();
    for target in declared_parts(state) {
        let Some(inventory) = inventories.iter().find(|inventory| inventory.place == target.place) else { continue };
        let present = present(inventories, &target).map(|holding| Found::new(state, inventory, holding, part_claim(holding)));
        let namesakes = unknown.iter().filter(|found| found.holding.name == Some(target.name()) && fits(inventories, &target, found));
        let mut namesakes: Vec<Found> = namesakes.cloned().collect();
        if present.as_ref().is_none_or(|present| present.holding.items == 0) && !namesakes.iter().any(|found| found.is_permitted(from)) {
            namesakes.extend(empty_namesake(state, inventory, &target, from));
        }
        adoptions.choose(target, present, namesakes.iter().collect(), from);
    }
    let has_data = |from: &&str| {
        let owners = inventories.iter().flat_map(|inventory| &inventory.holdings).filter_map(|holding| holding.owner);
        owners.map(transport::ClusterId::from_bytes).any(|owner| owner.to_string().eq_ignore_ascii_case(from))
    };
    if let Some(from) = from.filter(|from| !has_data(from)) {
        let message = format!("the cluster `{}` has no data in the databases of this cluster", from.escape_debug());
        return Err(ErrorDetail::new(Code::E0402, message, "`shoal store unknown` lists the clusters"));
    }
    Ok(adoptions)
}

/// What the cluster `from` would go on writing to, unseen by this one. Its newest, since a failover or an adoption may have left others.
fn empty_namesake(state: &State, inventory: &Inventory, target: &DeclaredPart, from: Option<&str>) -> Option<Found> {
    let namesakes = inventory.holdings.iter().filter(|holding| holding.items == 0 && holding.name == Some(target.name()));
    let found = namesakes.filter(|holding| !target.is(holding)).map(|holding| Found::new(state, inventory, holding, part_claim(holding)));
    let usable = found.filter(|found| found.view.owner == DataOwner::Other && found.is_permitted(from));
    usable.filter(|found| fits(std::slice::from_ref(inventory), target, found)).max_by_key(|found| found.holding.id)
}

impl Adoptions {
    /// `present` is what is stored under the id of `target`, and `namesakes` what is stored under its name.
    fn choose(&mut self, target: DeclaredPart, present: Option<Found>, namesakes: Vec<&Found>, from: Option<&str>) {
        let is_empty = present.as_ref().is_none_or(|present| present.holding.items == 0);
        let (permitted, foreign): (Vec<&Found>, Vec<&Found>) = namesakes.into_iter().partition(|found| found.is_permitted(from));
        if let (&[only], true) = (&permitted[..], is_empty) {
            return self.taken.push((target, only.clone()));
        }
        for Found { view, .. } in permitted {
            let (why, flag) = if is_empty { ("other data has that name too", "") } else { ("that name has new data", " --replace") };
            let cluster = from.filter(|_| view.owner == DataOwner::Other).map(|from| format!(" --from {from}")).unwrap_or_default();
            self.skipped.push(format!("{view}: {why}; to use this data:   shoal store adopt {}{cluster}{flag}", view.id));
        }
        let present = present.filter(|present| present.view.owner != DataOwner::This);
        let withheld = foreign.into_iter().filter(|_| is_empty).chain(present.as_ref().filter(|present| !present.is_permitted(from)));
        for Found { view, .. } in withheld {
            let cluster = view.cluster.as_deref().unwrap_or_default();
            self.skipped.push(format!("{view}: it belongs to another cluster; to take it over:   shoal store adopt --from {cluster}"));
        }
        self.taken.extend(present.filter(|present| present.is_permitted(from)).map(|present| (target, present)));
    }
}

fn plan_one(state: &State, inventories: &[Inventory], found: &Found, query: &AdoptQuery) -> Result<Adoptions, ErrorDetail> {
    let view = &found.view;
    if !matches!(found.claim, Claim::Part { .. }) {
        return Err(ErrorDetail::new(Code::E0408, format!("the {view} is in its topic already"), "apply the manifest that declares it"));
    }
    let name = query.to.as_ref().or(found.holding.name.as_ref());
    let target = declared_parts(state).into_iter().find(|target| Some(&target.name()) == name && fits(inventories, target, found));
    let Some(target) = target else {
        let help = "declare a matching bucket or topic with the same `provider`, and specify it:   --to OBJECT/NAME";
        return Err(ErrorDetail::new(Code::E0402, format!("no bucket or topic can take the {view}"), help));
    };
    if let Some(present) = present(inventories, &target).filter(|present| present.items > 0 && !query.replace) {
        let help = "add --replace, which keeps them as unknown data; or declare an empty bucket or topic, and name it with --to";
        let message = format!("the {} has {} of its own: {}", target.part, target.part.kind.words()[2], present.items);
        return Err(ErrorDetail::new(Code::E0417, message, help));
    }
    Ok(Adoptions { taken: vec![(target, found.clone())], skipped: Vec::new() })
}

fn holdings_at<'a>(inventories: &'a [Inventory], target: &DeclaredPart) -> &'a [Holding] {
    inventories.iter().find(|inventory| inventory.place == target.place).map_or(&[], |inventory| &inventory.holdings)
}

fn present<'a>(inventories: &'a [Inventory], target: &DeclaredPart) -> Option<&'a Holding> {
    holdings_at(inventories, target).iter().find(|holding| target.is(holding))
}

/// Whether `found` is of the kind of `target`, and in its place.
fn fits(inventories: &[Inventory], target: &DeclaredPart, found: &Found) -> bool {
    // Data without a name may be of either kind.
    let is_volume = found.holding.name.as_ref().map(|name| name.ends_with(model::data_parts::VOLUME_SUFFIX));
    found.holding.is_topic == (target.part.kind == DataKind::Queue)
        && is_volume.is_none_or(|is_volume| is_volume == (target.part.kind == DataKind::Volume))
        && holdings_at(inventories, target).iter().any(|holding| part_claim(holding) == found.claim)
}
