//! The nightly report, a Job: sums up the records of all drones and stores the result under the number of its run.

use std::collections::BTreeMap;

use drones_shared::{
    drone::{Drone, Gap},
    http::{self, Failure, JSON, Method},
    now_ms,
    store::{self, Page},
};
use serde_json::json;
use wasip3::cli::environment;

/// Percent below which a drone is listed for charging.
const BATTERY_LOW: u8 = 20;

/// Drones that are listed by id; a value has at most 1 MiB.
const LISTED_MAX: usize = 100;

struct NightlyReport;

wasip3::cli::command::export!(NightlyReport);

impl wasip3::exports::cli::run::Guest for NightlyReport {
    /// An error is exit code 1, after which the task is tried again.
    async fn run() -> Result<(), ()> {
        write_report().await.map_err(|failure| eprintln!("{}", failure.message))
    }
}

#[derive(Default)]
struct Totals {
    drones: u64,
    received: u64,
    missing: u64,
    to_charge: Vec<String>,
}

impl Totals {
    fn add(&mut self, drone: Drone) {
        self.drones += 1;
        self.received += drone.received;
        self.missing = self.missing.saturating_add(drone.gaps.iter().map(Gap::reports).sum());
        if drone.report.battery < BATTERY_LOW && self.to_charge.len() < LISTED_MAX {
            self.to_charge.push(drone.report.id);
        }
    }
}

async fn write_report() -> Result<(), Failure> {
    let variables: BTreeMap<String, String> = environment::get_environment().into_iter().collect();
    let run: u64 = variables.get("SHOAL_JOB_RUN").and_then(|run| run.parse().ok()).ok_or(Failure::new(500, "it runs only as a Job"))?;
    let Totals { drones, received, missing, to_charge } = read_totals().await?;
    let report = json!({"run": run, "time": now_ms(), "drones": drones, "received": received, "missing": missing, "toCharge": to_charge});
    // A task may run twice. Both attempts write the same key, and the zeros keep the keys in order.
    http::send(Method::Put, "reports", &format!("/report/{run:08}"), &[JSON], serde_json::to_vec(&report)?).await?.success()?;
    println!("drones: {drones}, reports received: {received}, missing: {missing}");
    Ok(())
}

async fn read_totals() -> Result<Totals, Failure> {
    let (mut totals, mut cursor) = (Totals::default(), Some(String::new()));
    while let Some(after) = cursor {
        let page: Page =
            http::get("fleet", &format!("/?values=true&limit=500&prefix=latest/&cursor={}", store::encode(&after))).await?.json()?;
        for value in page.items.iter().filter_map(|item| item.value.as_ref()) {
            totals.add(serde_json::from_str(value)?);
        }
        cursor = page.cursor;
    }
    Ok(totals)
}
