//! No accepted message is lost while leaders, machines and databases are killed.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use cluster_tests::{
    cluster::Cluster,
    eventually, node, on_both_backends,
    postgres::Backend,
    queue::{self, orders},
    store,
};
use tokio::task::JoinSet;

on_both_backends!(every_accepted_message_is_handled_while_leaders_and_a_machine_are_killed);

#[derive(Default)]
struct Ledger {
    accepted: Mutex<BTreeSet<String>>,
    stop: AtomicBool,
}

/// Sends each message until it is accepted.
async fn publish(ledger: Arc<Ledger>, address: String, client: usize) {
    for number in (0..).take_while(|_| !ledger.stop.load(Relaxed)) {
        let name = format!("m{client}-{number}");
        eventually("a message to be accepted", || async {
            let answer = queue::request(&address, "POST", "/orders", &[("idempotency-key", &name)], &format!("{name} 20")).await.ok()?;
            (answer.status == 202).then_some(())
        })
        .await;
        ledger.accepted.lock().unwrap().insert(name);
    }
}

async fn every_accepted_message_is_handled_while_leaders_and_a_machine_are_killed(backend: &mut Backend) {
    let mut cluster = Cluster::with_fast_elections(3).await;
    backend.serve(&cluster.nodes[0]);
    cluster.nodes[0].apply(&orders("{replicas: 3}", "retries: 20")).expect(0);
    let ledger = Arc::new(Ledger::default());
    let mut clients = JoinSet::new();
    for client in 0..4 {
        clients.spawn(publish(ledger.clone(), cluster.nodes[client % 2].http.clone(), client));
    }
    let more_messages = async || {
        let goal = ledger.accepted.lock().unwrap().len() + 50;
        eventually("more messages", || async { (ledger.accepted.lock().unwrap().len() >= goal).then_some(()) }).await;
    };
    for _ in 0..3 {
        more_messages().await;
        backend.crash().await;
        more_messages().await;
        let leader = &cluster.nodes[store::until_leader(&cluster).await];
        node::kill(eventually("a control plane", || async { leader.child("control-plane") }).await);
    }
    cluster.until_all_answer().await;
    more_messages().await;
    drop(cluster.nodes.remove(2).cut_power());
    more_messages().await;
    ledger.stop.store(true, Relaxed);
    clients.join_all().await;

    let accepted = ledger.accepted.lock().unwrap().clone();
    let topic = queue::until_messages(&cluster.nodes[0], "orders", 0).await;
    assert_eq!([&topic["totals"]["published"], &topic["totals"]["handled"]], [accepted.len(); 2], "{topic}");
    let handled = cluster.nodes[0].shoal(&["store", "ls", "data/notes", "-o", "name"]).expect(0).out;
    assert_eq!(handled.lines().map(str::to_owned).collect::<BTreeSet<_>>(), accepted);
}
