//! Which servers should vote, so that the cluster survives the loss of a region or a zone.
//!
//! Votes move only if the cluster then survives more. A vote in another region slows every write, so it moves there only if
//! the loss of any one region is survived afterwards.

use std::{cmp::Reverse, collections::BTreeSet};

use api::v1::SurvivalView;
use model::id::{NodeId, Timestamp};
use state::{
    State,
    command::{Locality, REGIONS_SCHEMA},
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

/// One of `voters` for each domain without which they have no majority. `is_up` says who counts towards it.
fn fatal<'a>(voters: &[&'a Seat], is_up: fn(&Seat) -> bool, shares: fn(&Seat, &Seat) -> bool) -> Vec<&'a Seat> {
    let is_first = |(at, one): &(usize, &&Seat)| !voters[..*at].iter().any(|earlier| shares(earlier, one));
    let is_fatal = |lost: &&Seat| voters.iter().filter(|one| is_up(one) && !shares(one, lost)).count() <= voters.len() / 2;
    voters.iter().enumerate().filter(is_first).map(|(_, one)| *one).filter(is_fatal).collect()
}

/// Whether `voters` survive the loss of any region, and of any zone, while all of them work.
fn survival(voters: &[&Seat]) -> (bool, bool) {
    (fatal(voters, |_| true, same_region).is_empty(), fatal(voters, |_| true, same_zone).is_empty())
}

fn voters(seats: &[Seat]) -> Vec<&Seat> {
    seats.iter().filter(|seat| seat.votes).collect()
}

/// How many of `voters` share the region and the zone of `seat`. The next vote goes to the lowest.
pub fn crowding(seat: &Seat, voters: &[&Seat]) -> (usize, usize) {
    let count = |shares: fn(&Seat, &Seat) -> bool| voters.iter().filter(|voter| shares(voter, seat)).count();
    (count(same_region), count(same_zone))
}

/// Whether a voter may give up its vote only to another server: it would get it back otherwise.
pub fn needs_successor(seats: &[Seat]) -> bool {
    voters(seats).len() == VOTERS_TARGET
}

/// The ready learner that should get the vote of `leaving`.
pub fn successor(seats: &[Seat], leaving: NodeId) -> Option<NodeId> {
    let staying: Vec<&Seat> = seats.iter().filter(|seat| seat.votes && seat.id != leaving).collect();
    seats.iter().filter(|seat| !seat.votes && seat.is_ready).min_by_key(|seat| crowding(seat, &staying)).map(|seat| seat.id)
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
        let names: BTreeSet<&String> =
            fatal(&voters(seats), |seat| seat.is_ready, shares).iter().map(|seat| name(&seat.locality)).collect();
        names.into_iter().cloned().collect()
    };
    Some(SurvivalView {
        fatal_regions: names(same_region, |locality| &locality.region),
        fatal_zones: names(same_zone, |locality| &locality.zone),
        can_spread: better_voters(seats, Reach::Regions).is_some(),
    })
}

/// The server that has just joined, for which votes move without a command. None that joined before the last upgrade: nobody has asked for slower writes then.
pub fn newcomer(state: &State, now: Timestamp) -> Option<NodeId> {
    let cluster = state.cluster().filter(|cluster| cluster.schema >= REGIONS_SCHEMA)?;
    // The id of a node is the index of its join.
    let newest = state.servers().last().filter(|server| server.id.0 > cluster.version.0)?;
    (now.millis_since(newest.joined_at) < SPREAD_AFTER_JOIN_MILLIS).then_some(newest.id)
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
    fn a_vote_goes_to_the_region_with_the_fewest() {
        assert_eq!(successor(&seats("eu* us* ap* us eu ap"), NodeId(3)), Some(NodeId(6)));
        assert_eq!(successor(&seats("eu* us* ap* eu!"), NodeId(1)), None);
    }
}
