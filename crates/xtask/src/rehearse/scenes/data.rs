//! Stores and Queues under strain: a message that crashes its handler, and large values on slow links.

use anyhow::{Context, Result, ensure};

use crate::rehearse::{
    balancer::Service,
    ledger::{self, Finding},
    stage::{self, COMPONENT, Stage},
    wait::{self, PATIENCE},
};

/// With the bad one they fit into one sandbox.
const GOOD_MESSAGES: usize = 12;

/// It has no order, and crashes while the good ones are under way.
const BAD_MESSAGE: &str = r#"{"takesMs":1000}"#;

const INVOICE_DATA: &str = "apiVersion: shoal.dev/v1
kind: Queue
metadata: {name: invoices}
spec: {topics: {due: {maxBytes: 1Mi}, dead: {maxBytes: 1Mi}}}
---
apiVersion: shoal.dev/v1
kind: Store
metadata: {name: invoices}
spec: {buckets: {orders: {maxBytes: 1Mi}, shipped: {maxBytes: 1Mi}}}
";

const SLOW_MBIT: u32 = 20;

/// More than one message between servers holds.
const MISSED_VALUES: usize = 4;

pub fn bad_message(stage: &Stage) -> Result<()> {
    let laptop = &stage.laptop;
    laptop.apply(INVOICE_DATA)?;
    // The messages wait for their first consumer, which then gets all of them at once.
    let ids: Vec<String> = (0..GOOD_MESSAGES).map(|number| format!("invoice-{number}")).collect();
    for id in &ids {
        laptop.pipe(&format!(r#"{{"order":{{"id":"{id}"}},"takesMs":3000}}"#), "queue publish invoices/due")?;
    }
    laptop.pipe(BAD_MESSAGE, "queue publish invoices/due")?;
    laptop.apply(&invoice_consumer())?;
    wait::until(PATIENCE, || {
        ensure!(laptop.list("queue peek invoices/due")?.is_empty(), "the topic still has messages");
        Ok(())
    })?;

    let findings = ledger::audit(&ids, &stage::books(laptop, "invoices")?);
    let unhandled = findings.iter().filter(|(finding, _)| *finding == Finding::LostMessage).count();
    stage.check(unhandled == 0, format!("{unhandled} of {GOOD_MESSAGES} good messages were not handled"));
    let dead = laptop.list("queue peek invoices/dead")?;
    let is_bad_one_alone = matches!(dead.as_slice(), [letter] if letter["body"] == BAD_MESSAGE);
    stage.check(is_bad_one_alone, format!("there are {} dead letters in place of the bad message alone", dead.len()));
    let objects = ["app invoices", "queue invoices --with-data", "store invoices --with-data"];
    objects.iter().try_for_each(|object| laptop.run(&format!("delete {object} --yes")).map(drop))
}

fn invoice_consumer() -> String {
    format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: invoices}}
spec:
  components:
    mailer:
      source: {COMPONENT}
      scale: {{replicas: 1}}
      triggers: {{messages: {{from: invoices, topic: due, path: /ship, retries: 1, deadLetter: dead}}}}
      links: {{store: {{shipped: {{to: invoices, bucket: shipped, access: write}}}}}}
"
    )
}

/// The shop's orders are the small writes that must go on.
pub fn slow_link(stage: &Stage) -> Result<()> {
    for server in &stage.servers {
        server.link.set_rate(SLOW_MBIT)?;
    }
    let leader = stage.storage_leader()?;
    stage.laptop.pipe(&large_value(0), "store set shop/files catalog").context("storing 1 MiB")?;
    for server in &stage.servers {
        ensure!(server.shell.run("store get shop/files catalog")? == large_value(0), "{} reads another value", server.name);
    }

    let follower = if leader == 1 { 2 } else { 1 };
    stage.traffic.balancer.set(follower, Service::Out);
    stage.servers[follower].stop()?;
    for version in 1..=MISSED_VALUES {
        stage.laptop.pipe(&large_value(version), "store set shop/files catalog").context("storing 1 MiB on two servers")?;
    }
    stage.servers[follower].start()?;
    let read = wait::until(PATIENCE, || stage.servers[follower].shell.run("store get shop/files catalog"));
    ensure!(read.context("the follower does not catch up")? == large_value(MISSED_VALUES), "the follower reads an earlier value");
    Ok(())
}

/// 1 MiB of text that hardly compresses.
pub fn large_value(version: usize) -> String {
    let mut state = version as u64;
    let mut next = || {
        // Knuth's linear congruential generator of MMIX.
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'!' + ((state >> 33) % 94) as u8)
    };
    (0..1 << 20).map(|_| next()).collect()
}
