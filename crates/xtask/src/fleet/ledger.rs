//! Compares the reports that were accepted with the records in the store.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{drone::Drone, gateways::Gateways};

/// Time without progress after which the missing reports are lost: longer than a lease and all retries of the queue.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until the store has every accepted report of `drones`, and returns how many never arrived.
///
/// # Errors
/// The records cannot be read, or one has counted a report twice.
pub fn settle(gateways: &mut Gateways, prefix: &str, drones: &[Drone]) -> Result<u64> {
    let mut fewest = u64::MAX;
    let mut progress_at = Instant::now();
    loop {
        let is_late = progress_at.elapsed() > PROGRESS_TIMEOUT;
        match read_records(gateways, prefix) {
            Ok(records) => {
                let missing = drones.iter().map(|drone| missing(drone.accepted, records.get(&drone.id))).sum::<Result<u64>>()?;
                if missing < fewest {
                    fewest = missing;
                    progress_at = Instant::now();
                } else if is_late {
                    return Ok(missing);
                }
                if missing == 0 {
                    return Ok(0);
                }
            }
            Err(error) if is_late => return Err(error.context("reading the drones' records")),
            Err(_) => {}
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn read_records(gateways: &mut Gateways, prefix: &str) -> Result<BTreeMap<String, Value>> {
    let mut records = BTreeMap::new();
    let mut cursor = Some(String::new());
    while let Some(after) = cursor {
        let answer = gateways.send(|connection, host| connection.get(host, &format!("/v1/drones?prefix={prefix}&cursor={after}")))?;
        ensure!(answer.status == 200, "the API answered {}: {}", answer.status, answer.body);
        let mut page: Value = serde_json::from_str(&answer.body)?;
        cursor = page["cursor"].as_str().map(str::to_owned);
        for record in page["items"].as_array_mut().context("the page has no items")?.drain(..) {
            records.insert(record["report"]["id"].as_str().context("a record has no id")?.to_owned(), record);
        }
    }
    Ok(records)
}

/// How many of the reports `1..=accepted` are not in `record`: those after its newest one, and those in its gaps.
fn missing(accepted: u64, record: Option<&Value>) -> Result<u64> {
    let Some(record) = record else { return Ok(accepted) };
    let number = |value: &Value| value.as_u64().with_context(|| format!("a record lacks a number: {record}"));
    let newest = number(&record["report"]["seq"])?;
    let mut in_gaps = 0;
    for gap in record["gaps"].as_array().into_iter().flatten() {
        in_gaps += number(&gap["last"])? - number(&gap["first"])? + 1;
    }
    let received = number(&record["received"])?;
    ensure!(received + in_gaps <= newest, "a report was counted twice: {record}");
    Ok(accepted.saturating_sub(newest) + newest - received)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn counts_gaps_and_the_missing_end() {
        let record = |received: u64| json!({"report": {"seq": 8}, "received": received, "gaps": [{"first": 2, "last": 4}]});
        assert_eq!(missing(10, None).unwrap(), 10);
        assert_eq!(missing(10, Some(&record(5))).unwrap(), 5);
        assert_eq!(missing(7, Some(&record(5))).unwrap(), 3, "the last report arrived without an answer");
        assert!(missing(8, Some(&record(6))).unwrap_err().to_string().contains("counted twice"));
    }
}
