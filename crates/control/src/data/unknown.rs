//! Stored data that the cluster does not know, as users see and name it.

use api::v1::{DataOwner, ErrorDetail, StoredData, StoredKind};
use model::{Code, id::Digest, provider::DatabaseUrl, quantity::Millis};
use state::{
    State,
    command::{Claim, Place},
};
use storage::Holding;
use transport::ClusterId;

use super::claims::{Claims, Inventory, declared_parts};

/// Bytes of the id that users type.
const ID_BYTES: usize = 5;

/// Data, and where it was found.
#[derive(Debug, Clone)]
pub struct Found {
    pub claim: Claim,
    pub place: Place,
    pub holding: Holding,
    pub view: StoredData,
}

/// All unknown data, also that of other clusters in the same databases.
pub fn list(state: &State, claims: &Claims, inventories: &[Inventory]) -> Vec<Found> {
    let declared = declared_parts(state);
    let (mut found, mut seen) = (Vec::new(), claims.awaiting_deletion(state, inventories));
    for inventory in inventories {
        for holding in &inventory.holdings {
            // Two URLs may lead to one database.
            for claim in claims.unknown_in(holding, &inventory.place).into_iter().filter(|claim| seen.insert(claim.clone())) {
                let name = declared.iter().find(|part| part.is(holding)).map(|part| part.name()).or(holding.name.clone());
                found.push(Found::new(state, inventory, &Holding { name, ..holding.clone() }, claim));
            }
        }
    }
    found
}

/// The data with the id that a user has typed. `from` must name its cluster, if that is another.
///
/// # Errors
/// E0402 if there is none, E0442 if its cluster is not named.
pub fn named<'a>(all: &'a [Found], id: &str, from: Option<&str>) -> Result<&'a Found, ErrorDetail> {
    let missing =
        || ErrorDetail::new(Code::E0402, format!("no unknown data has the id `{}`", id.escape_debug()), "`shoal store unknown` lists it");
    let found = all.iter().find(|found| found.view.id.eq_ignore_ascii_case(id)).ok_or_else(missing)?;
    if found.is_permitted(from) { Ok(found) } else { Err(found.needs_cluster()) }
}

/// As [`named`]. The cluster that this one was restored from must be named too, since it may still run.
///
/// # Errors
/// Those of [`named`].
pub fn named_for_deletion<'a>(all: &'a [Found], id: &str, from: Option<&str>) -> Result<&'a Found, ErrorDetail> {
    let found = named(all, id, from)?;
    if found.view.owner != DataOwner::Predecessor || found.belongs_to(from) { Ok(found) } else { Err(found.needs_cluster()) }
}

impl Found {
    pub(super) fn new(state: &State, inventory: &Inventory, holding: &Holding, claim: Claim) -> Self {
        let owner = match holding.owner {
            _ if inventory.is_owned(state, holding) => DataOwner::This,
            None => DataOwner::Nobody,
            Some(owner) if is_predecessor(state, owner) => DataOwner::Predecessor,
            Some(_) => DataOwner::Other,
        };
        let mut view = StoredData {
            id: Digest::of(&storage::wire::encode(&claim)).0[..ID_BYTES].iter().map(|byte| format!("{byte:02x}")).collect(),
            kind: if holding.is_topic { StoredKind::Topic } else { StoredKind::Bucket },
            name: holding.name.clone(),
            detail: None,
            database: inventory.place.as_ref().and_then(|url| url.parse::<DatabaseUrl>().ok()).map(|url| url.to_string()),
            owner,
            cluster: holding.owner.map(|owner| ClusterId::from_bytes(owner).to_string()),
            items: holding.items,
            last_write: holding.last_write.map(Into::into),
        };
        match &claim {
            Claim::Part { .. } => {}
            Claim::Backlog { consumer, .. } => {
                (view.kind, view.detail) = (StoredKind::Backlog, Some(consumer.clone()));
                view.items = holding.backlogs.get(consumer).copied().unwrap_or(0);
            }
            Claim::Retention { ms, .. } => (view.kind, view.detail) = (StoredKind::Retention, ms.map(|ms| Millis(ms).to_string())),
        }
        Self { claim, place: inventory.place.clone(), holding: holding.clone(), view }
    }

    /// Whether a command that names the cluster `from` may touch it.
    pub(super) fn is_permitted(&self, from: Option<&str>) -> bool {
        self.view.owner != DataOwner::Other || self.belongs_to(from)
    }

    fn belongs_to(&self, cluster: Option<&str>) -> bool {
        self.view.cluster.as_deref().zip(cluster).is_some_and(|(own, cluster)| own.eq_ignore_ascii_case(cluster))
    }

    fn needs_cluster(&self) -> ErrorDetail {
        let help = format!(
            "if that cluster no longer needs the data, specify the cluster:   --from {}",
            self.view.cluster.as_deref().unwrap_or_default()
        );
        ErrorDetail::new(Code::E0442, format!("the {} belongs to another cluster", self.view), help)
    }
}

/// A cluster that was restored before the ledger existed knows its past only by its providers.
fn is_predecessor(state: &State, cluster: [u8; 16]) -> bool {
    state.ledger().predecessors.contains(&cluster) || state.provided().any(|provided| provided.provider.origin == cluster)
}
