//! Other programs in the same session and cgroup slow a node down, but do not stop it.

use std::{fs, sync::Arc, thread};

use cluster_tests::{
    eventually, guest,
    node::Node,
    queue::{QUEUE, until_messages},
};
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};

/// On one CPU, which equals eight loops on two.
const BUSY_LOOPS: usize = 4;

const MESSAGES: u64 = 4;

/// Threads and processes that the caller starts later inherit this.
fn use_one_cpu() {
    let mut cpus = CpuSet::new();
    cpus.set(sched_getcpu());
    sched_setaffinity(None, &cpus).unwrap();
}

/// The loops end when the result is dropped.
fn start_busy_loops() -> Arc<()> {
    let running = Arc::new(());
    for _ in 0..BUSY_LOOPS {
        let running = Arc::downgrade(&running);
        thread::spawn(move || while running.strong_count() > 0 {});
    }
    running
}

fn worker_has_thread(node: &Node, name: &str) -> bool {
    let threads = fs::read_dir(format!("/proc/{}/task", node.child("worker").unwrap().as_raw_nonzero())).unwrap();
    threads.flatten().any(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(|found| found.trim() == name))
}

#[tokio::test]
async fn deploys_and_consumes_beside_busy_loops() {
    cluster_tests::shared_code::disable();
    use_one_cpu();
    let node = Node::start().await;
    let _loops = start_busy_loops();
    let manifest = format!(
        "{QUEUE}---
apiVersion: shoal.dev/v1
kind: App
metadata: {{name: busy}}
spec:
  components:
    consumer:
      source: {}
      scale: {{replicas: 1}}
      triggers: {{messages: {{from: shop, topic: orders, path: '/burn?500'}}}}
",
        guest("keeper").display()
    );
    node.apply_with_permissions(&manifest).expect(0);
    assert!(node.log().contains("restarting the compiler at normal priority"));

    for _ in 0..MESSAGES {
        node.run("queue publish shop/orders order").expect(0);
    }
    assert_eq!(until_messages(&node, "orders", 0).await["totals"]["handled"], MESSAGES);
    assert!(worker_has_thread(&node, "booked"), "the consumer computes in the background pool");
    eventually("a worker without threads of idle priority", || async { (!worker_has_thread(&node, "background")).then_some(()) }).await;
}
