//! Which servers should vote, so that the cluster survives the loss of a region or a zone.
//!
//! Votes move only if the cluster then survives more. A vote in another region slows every write, so it moves there only if
//! the loss of any one region is survived afterwards.

use std::{cmp::Reverse, collections::BTreeSet};

use api::v1::SurvivalView;
use model::id::{NodeId, Timestamp};
use state::{
    AuditEntry, State,
    command::{ExternalAction, Locality},
};

use crate::membership::limits::{SPREAD_AFTER_JOIN_MILLIS, VOTERS_TARGET};

/// A member of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seat {
    pub id: NodeId,
    pub locality: Locality,
    pub votes: bool,
    pub leads: bool,
    /// It answers, and has caught up.
    pub is_ready: bool,
}

/// Whether votes may change their region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    Zones,
    Regions,
}

fn same_region(one: &Seat, other: &Seat) -> bool {
    one.locality.region == other.locality.region
}

fn same_zone(one: &Seat, other: &Seat) -> bool {
    one.locality == other.locality
}

/// One of `voters` for each domain without which they have no majority. Only those that answer count towards it.
fn fatal<'a>(voters: &[&'a Seat], shares: fn(&Seat, &Seat) -> bool) -> Vec<&'a Seat> {
    let is_first = |(at, one): &(usize, &&Seat)| !voters[..*at].iter().any(|earlier| shares(earlier, one));
    let is_fatal = |lost: &&Seat| voters.iter().filter(|one| one.is_ready && !shares(one, lost)).count() <= voters.len() / 2;
    voters.iter().enumerate().filter(is_first).map(|(_, one)| *one).filter(is_fatal).collect()
}

/// Whether `voters` survive the loss of any region, and of any zone.
fn survival(voters: &[&Seat]) -> (bool, bool) {
    (fatal(voters, same_region).is_empty(), fatal(voters, same_zone).is_empty())
}

fn voters(seats: &[Seat]) -> Vec<&Seat> {
    seats.iter().filter(|seat| seat.votes).collect()
}

/// How many of `voters` share the region and the zone of `seat`.
fn crowding(seat: &Seat, voters: &[&Seat]) -> (usize, usize) {
    let count = |shares: fn(&Seat, &Seat) -> bool| voters.iter().filter(|voter| shares(voter, seat)).count();
    (count(same_region), count(same_zone))
}

/// A free vote goes to the lowest: where it lets `voters` survive the loss of any region, or else to a region that votes already.
pub fn candidacy(seat: &Seat, voters: &[&Seat]) -> impl Ord + use<> {
    let crowding = crowding(seat, voters);
    (!survival(&[voters, &[seat]].concat()).0, crowding.0 == 0, crowding)
}

/// Whether a voter may give up its vote only to another server: it would get it back otherwise.
pub fn needs_successor(seats: &[Seat]) -> bool {
    voters(seats).len() == VOTERS_TARGET
}

/// The ready learner that should get the vote of `leaving`.
pub fn successor(seats: &[Seat], leaving: NodeId) -> Option<NodeId> {
    let staying: Vec<&Seat> = seats.iter().filter(|seat| seat.votes && seat.id != leaving).collect();
    seats.iter().filter(|seat| !seat.votes && seat.is_ready).min_by_key(|seat| candidacy(seat, &staying)).map(|seat| seat.id)
}

/// An odd number of voters, as far apart as `reach` allows. The leader and other voters stay where it makes no difference.
fn choose(seats: &[Seat], reach: Reach) -> Option<Vec<&Seat>> {
    let present = voters(seats);
    let mut chosen: Vec<&Seat> = Vec::new();
    for _ in 0..present.len().checked_sub(1)? / 2 * 2 + 1 {
        let has_place = |seat: &&Seat| reach == Reach::Regions || crowding(seat, &chosen).0 < crowding(seat, &present).0;
        let free = seats.iter().filter(|seat| seat.is_ready && !chosen.contains(seat)).filter(has_place);
        let next = free.min_by_key(|seat| (crowding(seat, &chosen), Reverse((seat.leads, seat.votes)), seat.id))?;
        chosen.push(next);
    }
    Some(chosen)
}

/// The voters with which the cluster survives more than now, if there are any, and how far votes have to move for it.
pub fn better_voters(seats: &[Seat], reach: Reach) -> Option<(BTreeSet<NodeId>, Reach)> {
    let now = survival(&voters(seats));
    let ids = |chosen: Vec<&Seat>| chosen.into_iter().map(|seat| seat.id).collect();
    let within = choose(seats, Reach::Zones).filter(|chosen| survival(chosen) > now);
    let best_within = within.as_deref().map_or(now, survival);
    let across = choose(seats, Reach::Regions).filter(|chosen| reach == Reach::Regions && survival(chosen).0 && !best_within.0);
    across.map(|chosen| (ids(chosen), Reach::Regions)).or_else(|| within.map(|chosen| (ids(chosen), Reach::Zones)))
}

/// The next server to get or lose its vote on the way to `wanted`. A vote is given before one is taken, and there is at most one too many.
pub fn next_move<'a>(seats: &'a [Seat], wanted: &BTreeSet<NodeId>) -> Option<&'a Seat> {
    let missing = seats.iter().find(|seat| !seat.votes && wanted.contains(&seat.id)).filter(|_| voters(seats).len() <= wanted.len());
    let surplus = seats.iter().filter(|seat| seat.votes && !wanted.contains(&seat.id)).min_by_key(|seat| seat.is_ready);
    missing.or(surplus)
}

/// What the cluster would survive now. None while all servers are in one zone.
pub fn survival_view(seats: &[Seat]) -> Option<SurvivalView> {
    seats.iter().find(|seat| !same_zone(seat, &seats[0]))?;
    let names = |shares: fn(&Seat, &Seat) -> bool, name: fn(&Locality) -> &String| {
        let names: BTreeSet<&String> = fatal(&voters(seats), shares).iter().map(|seat| name(&seat.locality)).collect();
        names.into_iter().cloned().collect()
    };
    Some(SurvivalView {
        fatal_regions: names(same_region, |locality| &locality.region),
        fatal_zones: names(same_zone, |locality| &locality.zone),
        can_spread: better_voters(seats, Reach::Regions).is_some(),
        stores_are_moving: false,
    })
}

/// `view` with the losses that the Stores would not survive: their `voters` follow the others only once the data is copied.
pub fn with_stores(mut view: SurvivalView, seats: &[Seat], voters: &BTreeSet<NodeId>) -> SurvivalView {
    let of_stores: Vec<Seat> = seats.iter().map(|seat| Seat { votes: voters.contains(&seat.id), ..seat.clone() }).collect();
    let Some(stores) = survival_view(&of_stores).filter(|_| of_stores != seats) else { return view };
    for (all, more) in [(&mut view.fatal_regions, stores.fatal_regions), (&mut view.fatal_zones, stores.fatal_zones)] {
        *all = all.drain(..).chain(more).collect::<BTreeSet<_>>().into_iter().collect();
    }
    SurvivalView { stores_are_moving: true, ..view }
}

/// The server that has just joined, unless an operator has moved a vote since. None that joined before the last upgrade: nobody has
/// asked for slower writes then.
pub fn newcomer(state: &State, now: Timestamp) -> Option<NodeId> {
    let cluster = state.cluster()?;
    // The id of a node is the index of its join.
    let newest = state.servers().last().filter(|server| server.id.0 > cluster.version.0)?;
    let moves_vote = |entry: &AuditEntry| {
        entry.object.starts_with("member/") && [ExternalAction::Promote, ExternalAction::Demote].iter().any(|one| one.verb() == entry.verb)
    };
    let is_overruled = || state.audit_after(0).any(|entry| entry.index.0 > newest.id.0 && moves_vote(entry));
    (now.millis_since(newest.joined_at) < SPREAD_AFTER_JOIN_MILLIS && !is_overruled()).then_some(newest.id)
}

/// The voters to move to without a command: only if it is `newcomer` that makes them possible.
pub fn voters_through(newcomer: NodeId, seats: &[Seat], reach: Reach) -> Option<BTreeSet<NodeId>> {
    let without: Vec<Seat> = seats.iter().map(|seat| Seat { is_ready: seat.is_ready && seat.id != newcomer, ..seat.clone() }).collect();
    let (wanted, moves) = better_voters(seats, reach)?;
    better_voters(&without, reach).is_none_or(|(_, before)| before != moves).then_some(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `REGION-ZONE`, with `*` for a vote and `!` for a server that does not answer. Ids count from 1, and the first one leads.
    fn seats(text: &str) -> Vec<Seat> {
        let seat = |(word, id): (&str, u64)| {
            let place = word.trim_end_matches(['*', '!']);
            let locality = Locality { region: place.split('-').next().unwrap_or_default().to_owned(), zone: place.to_owned() };
            Seat { id: NodeId(id), locality, votes: word.contains('*'), leads: id == 1, is_ready: !word.contains('!') }
        };
        text.split(' ').zip(1..).map(seat).collect()
    }

    #[test]
    fn votes_move_only_if_more_is_survived() {
        let check = |text: &str, reach: Reach, expected: &[u64]| {
            let better = better_voters(&seats(text), reach).map(|(voters, _)| voters).unwrap_or_default();
            assert_eq!(better, expected.iter().copied().map(NodeId).collect(), "{text}");
        };
        check("eu* eu* eu* us ap", Reach::Regions, &[1, 4, 5]);
        check("eu* eu* eu* us ap", Reach::Zones, &[]);
        check("eu* eu* eu* us us", Reach::Regions, &[]);
        check("eu* eu* eu* us ap!", Reach::Regions, &[]);
        check("eu* us* ap* eu us", Reach::Regions, &[]);
        check("eu* eu* eu* us* ap", Reach::Regions, &[1, 4, 5]);
        check("eu* eu* eu* eu* eu* us us ap", Reach::Regions, &[1, 2, 6, 7, 8]);
        check("eu-a* eu-a* eu-b* eu-c us-a", Reach::Regions, &[1, 3, 4]);
        check("eu-a* eu-a* eu-a* us-a us-b", Reach::Regions, &[]);
        check("eu* us* ap*! ap", Reach::Regions, &[1, 2, 4]);
        check("eu* us", Reach::Regions, &[]);
        check("* * * * ", Reach::Regions, &[]);
    }

    #[test]
    fn moves_end_without_ever_lacking_a_vote() {
        for (text, count) in [("eu* eu* eu* us ap", 3), ("eu* eu* eu* eu* eu* us us ap", 5), ("eu-a* eu-a* eu-a* eu-b eu-c", 3)] {
            let mut seats = seats(text);
            let step = |seats: &[Seat]| next_move(seats, &better_voters(seats, Reach::Regions)?.0).map(|seat| seat.id);
            for _ in 0..2 * count {
                let Some(id) = step(&seats) else { break };
                seats[id.0 as usize - 1].votes ^= true;
                assert!(seats[0].votes && (count..=count + 1).contains(&voters(&seats).len()), "{text}: {seats:?}");
            }
            assert_eq!((step(&seats), voters(&seats).len(), survival(&voters(&seats)).1), (None, count, true), "{text}");
        }
    }

    #[test]
    fn names_the_losses_that_leave_no_majority() {
        let fatal = |text: &str| survival_view(&seats(text)).map(|view| (view.fatal_regions.join(" "), view.can_spread));
        assert_eq!(fatal("eu* eu* eu*"), None);
        assert_eq!(fatal("eu* eu* eu* us ap"), Some(("eu".to_owned(), true)));
        assert_eq!(fatal("eu* us* ap*"), Some((String::new(), false)));
        assert_eq!(fatal("eu* us* ap*!"), Some(("eu us".to_owned(), false)));
    }

    #[test]
    fn a_join_moves_votes_only_if_they_could_not_have_moved_before() {
        let moves = |text: &str| voters_through(NodeId(seats(text).len() as u64), &seats(text), Reach::Regions).is_some();
        let cases = ["eu* eu* eu* us ap", "eu* eu* eu us* ap*", "eu* eu* eu* us ap eu", "eu* eu* us ap eu*", "eu* eu* eu* us ap ap"];
        assert_eq!(cases.map(moves), [true, true, false, false, false]);
    }

    #[test]
    fn no_loss_is_survived_before_the_stores_survive_it() {
        let seats = seats("eu* eu eu us* ap*");
        let fatal =
            |stores: [u64; 3]| with_stores(survival_view(&seats).expect("regions"), &seats, &stores.map(NodeId).into()).fatal_regions;
        assert_eq!((fatal([1, 2, 3]), fatal([1, 4, 5])), (vec!["eu".to_owned()], Vec::new()));
    }

    #[test]
    fn a_free_vote_enters_a_region_only_if_every_loss_is_then_survived() {
        assert_eq!(successor(&seats("eu* eu* eu* us eu"), NodeId(3)), Some(NodeId(5)));
        assert_eq!(successor(&seats("eu* us* ap* us eu ap"), NodeId(3)), Some(NodeId(6)));
        assert_eq!(successor(&seats("eu* us* ap* eu!"), NodeId(1)), None);
    }
}
