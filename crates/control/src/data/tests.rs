//! The rule of deletions, and what is adopted.

use api::v1::AdoptQuery;
use model::id::Timestamp;
use state::{
    State,
    command::{Change, Command, CommandV1, DeleteApp, DeleteObject, DiscardData, PutQueue, TopicLimits},
};
use storage::Holding;

use super::{
    adoption,
    claims::{Claims, Inventory, part_claim},
    unknown,
};
use crate::views::{
    app_cache::AppCache,
    fixture,
    subscriptions::{self, Subscriptions},
};

fn topics(state: &State) -> Vec<Subscriptions> {
    let cache = AppCache::default();
    subscriptions::of_all_topics(state, &|revision| cache.get(revision))
}

fn claims(state: &State) -> Claims {
    Claims::new(state, &topics(state))
}

fn on_servers(holdings: &[&Holding]) -> [Inventory; 1] {
    [Inventory { place: None, holdings: holdings.iter().copied().cloned().collect() }]
}

fn update_ledger(state: &mut State, inventories: &[Inventory]) {
    if let Some(update) = claims(state).update(state, inventories) {
        state.apply(state.index().next(), &Command::V1(CommandV1::UpdateLedger(update))).unwrap();
    }
}

fn write(state: &mut State, at: u64, change: Change) {
    state.apply(state.index().next(), &Command::user(Timestamp(at), "ann", change)).unwrap();
    update_ledger(state, &[]);
}

fn queue(retention_ms: u64) -> Change {
    let topics = [("orders".parse().unwrap(), TopicLimits { retention_ms: Some(retention_ms), max_bytes: 1 << 20 })].into();
    Change::PutQueue(PutQueue { id: "shop".parse().unwrap(), metadata: Default::default(), topics, expected_version: None })
}

/// A cluster without the topic, with it, and with a consumer and a longer retention; and what the last has stored.
fn history() -> ([State; 3], Holding) {
    let empty = fixture::founded();
    let mut early = empty.clone();
    write(&mut early, 1_000, queue(60));
    let mut late = early.clone();
    fixture::apply(&mut late, fixture::deploy("mail", "triggers: {messages: {from: shop, topic: orders}}"));
    write(&mut late, 2_000, queue(600));
    let (id, backlogs) = (topics(&late)[0].settings.id, [("mail/web".to_owned(), 4)].into());
    ([empty, early, late], Holding { id, is_topic: true, items: 4, retention_ms: Some(600), backlogs, ..Holding::default() })
}

/// The retention, and how many consumers.
fn configured(state: &State, stored: &Holding) -> (Option<u64>, usize) {
    let wanted = claims(state).configuration(topics(state)[0].settings.id, Some(stored)).unwrap();
    (wanted.settings.retention_ms, wanted.consumers.len())
}

fn shown(state: &State, stored: &Holding) -> Vec<unknown::Found> {
    unknown::list(state, &claims(state), &on_servers(&[stored]))
}

#[test]
fn a_state_that_went_back_keeps_and_shows_what_it_does_not_know() {
    let ([mut empty, mut early, late], stored) = history();
    assert_eq!([&empty, &early, &late].map(|state| shown(state, &stored).len()), [1, 2, 0]);
    write(&mut empty, 3_000, queue(60));
    assert_ne!(topics(&empty)[0].settings.id, stored.id, "the same index gives another id");
    assert!(!claims(&empty).is_deleted(&part_claim(&stored), &None));

    assert_eq!(configured(&early, &stored), (Some(600), 1));
    for found in shown(&early, &stored) {
        write(&mut early, 3_000, Change::DiscardData(DiscardData { claim: found.claim, place: None, name: String::new() }));
    }
    assert_eq!(configured(&early, &stored), (Some(60), 0));
}

#[test]
fn a_recorded_deletion_is_carried_out_once() {
    let ([.., mut state], stored) = history();
    write(&mut state, 3_000, Change::DeleteApp(DeleteApp { app: "mail".parse().unwrap() }));
    write(&mut state, 3_000, queue(60));
    assert_eq!(configured(&state, &stored), (Some(60), 0));
    write(&mut state, 4_000, Change::DeleteQueue(DeleteObject { id: "shop".parse().unwrap(), expected_version: None }));
    update_ledger(&mut state, &on_servers(&[&stored]));
    assert!(claims(&state).is_deleted(&part_claim(&stored), &None) && shown(&state, &stored).is_empty());
    let copy = [Inventory { place: Some("postgres://backup/shoal".to_owned()), holdings: vec![stored.clone()] }];
    assert!(!claims(&state).is_deleted(&part_claim(&stored), &copy[0].place));
    assert_eq!(unknown::list(&state, &claims(&state), &copy).len(), 1, "a copy in another database stays");

    update_ledger(&mut state, &on_servers(&[]));
    assert!(state.ledger().claims.is_empty());
    assert_eq!(shown(&state, &stored).len(), 1, "it came back with a backup");
}

#[test]
fn data_without_a_name_is_adopted_by_its_id_and_replaces_nothing_unasked() {
    let ([mut state, ..], stored) = history();
    write(&mut state, 3_000, queue(60));
    let (id, to) = (Some(shown(&state, &stored).remove(0).view.id), Some("shop/orders".to_owned()));
    let taken = |items, query: &AdoptQuery| {
        let present = Holding { id: topics(&state)[0].settings.id, is_topic: true, items, ..Holding::default() };
        adoption::plan(&state, &claims(&state), &on_servers(&[&stored, &present]), query).map(|plan| plan.taken.len()).ok()
    };
    let named = AdoptQuery { id, to, ..AdoptQuery::default() };
    assert_eq!(taken(0, &AdoptQuery::default()), Some(0));
    assert_eq!(taken(0, &AdoptQuery { to: None, ..named.clone() }), None);
    assert_eq!([0, 1].map(|items| taken(items, &named)), [Some(1), None]);
    assert_eq!(taken(1, &AdoptQuery { replace: true, ..named }), Some(1));
}
