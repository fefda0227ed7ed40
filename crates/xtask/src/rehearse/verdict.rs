//! Judges what was seen during a scene, and lays out the final table. Pure.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use super::{
    ledger::{Finding, Findings},
    request::{Failure, Target},
};

/// Everything that happened during one scene.
#[derive(Debug, Default)]
pub struct Observations {
    pub gets: u64,
    pub failed_gets: BTreeMap<(Target, Failure), u64>,
    pub writes: u64,
    /// Writes without an acknowledgment.
    pub failed_writes: BTreeMap<Failure, u64>,
    pub events: u64,
    pub cut_streams: u64,
    /// What `why` said while requests failed.
    pub misleading_why: Vec<String>,
    pub findings: Findings,
    /// Checks of the scene that failed.
    pub faults: Vec<String>,
    pub notes: Vec<String>,
    /// A node goes away under its requests: a write may fail, as long as its client knows.
    pub may_interrupt: bool,
    /// A broken revision is tried, and may fail so many writes with 500.
    pub writes_at_risk: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Ok,
    Failed,
    /// An earlier scene left no cluster to play it on.
    Skipped,
}

impl Outcome {
    fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "FAILED",
            Self::Skipped => "skipped",
        }
    }
}

const COLUMNS: [&str; 8] = ["SECONDS", " GETS", "FAILED", "WRITES", "FAILED", "LOST", "DOUBLED", "WRONG WHY"];

pub struct Row {
    name: String,
    pub outcome: Outcome,
    /// By [`COLUMNS`]; `None` if the scene was not played.
    figures: Option<[u64; 8]>,
    remarks: Vec<(Outcome, String)>,
}

impl Row {
    pub fn skipped(name: &str) -> Self {
        Self { name: name.to_owned(), outcome: Outcome::Skipped, figures: None, remarks: Vec::new() }
    }

    /// What is printed when the scene ends.
    pub fn progress(&self) -> String {
        let faults = self.remarks.iter().filter(|(outcome, _)| *outcome == Outcome::Failed);
        faults.fold(format!("  {}", self.outcome.word()), |lines, (_, text)| format!("{lines}\n  - {text}"))
    }
}

pub fn judge(name: &str, duration: Duration, seen: Observations) -> Row {
    let mut remarks = Vec::new();
    for (outcome, texts) in [(Outcome::Failed, &seen.faults), (Outcome::Ok, &seen.notes)] {
        remarks.extend(texts.iter().map(|text| (outcome, text.clone())));
    }
    remarks.extend(traffic_remarks(&seen));
    let mut count = |finding, outcome, what: &str| {
        let ids: Vec<_> = seen.findings.iter().filter(|(found, _)| *found == finding).map(|(_, id)| id).collect();
        remarks.extend(ids.first().map(|id| (outcome, format!("{what}: {}, such as {id}", ids.len()))));
        ids.len() as u64
    };
    let lost = count(Finding::LostWrite, Outcome::Failed, "acknowledged writes that are not in the Store")
        + count(Finding::LostMessage, Outcome::Failed, "acknowledged messages that were never handled");
    let doubled = count(Finding::DoubledWrite, Outcome::Failed, "writes that were applied twice")
        + count(Finding::DoubledMessage, Outcome::Failed, "messages that were stored twice");
    count(Finding::Redelivered, Outcome::Ok, "messages that were delivered again");
    let outcome = remarks.iter().map(|(outcome, _)| *outcome).find(|outcome| *outcome == Outcome::Failed);
    let (failed_gets, failed_writes) = (seen.failed_gets.values().sum(), seen.failed_writes.values().sum());
    let figures = [duration.as_secs(), seen.gets, failed_gets, seen.writes, failed_writes, lost, doubled, seen.misleading_why.len() as u64];
    Row { name: name.to_owned(), outcome: outcome.unwrap_or(Outcome::Ok), figures: Some(figures), remarks }
}

fn traffic_remarks(seen: &Observations) -> Vec<(Outcome, String)> {
    let mut remarks = Vec::new();
    for ((target, failure), count) in &seen.failed_gets {
        remarks.push((Outcome::Failed, format!("failed GETs of {target}: {count} with {failure}")));
    }
    let interrupted = if seen.may_interrupt { Outcome::Ok } else { Outcome::Failed };
    for (failure, count) in &seen.failed_writes {
        let was_risked = matches!(failure, Failure::Status(500, None)) && *count <= seen.writes_at_risk;
        remarks.push((if was_risked { Outcome::Ok } else { interrupted }, format!("failed writes: {count} with {failure}")));
    }
    if seen.cut_streams > 0 {
        remarks.push((interrupted, format!("event streams that were cut: {}", seen.cut_streams)));
    }
    remarks.extend(seen.misleading_why.first().map(|said| (Outcome::Failed, format!("while requests failed, {said}"))));
    remarks
}

/// The figures of every scene, its remarks, and the sum.
pub fn table(rows: &[Row]) -> String {
    let width = rows.iter().map(|row| row.name.len()).max().unwrap_or(0).max("SCENE".len());
    let mut text = format!("{:width$}  RESULT   {}\n", "SCENE", COLUMNS.join("  "));
    for row in rows {
        let cells = row.figures.iter().flatten().zip(COLUMNS).map(|(figure, title)| format!("{figure:>0$}", title.len()));
        let line = format!("{:width$}  {:7}  {}", row.name, row.outcome.word(), cells.collect::<Vec<_>>().join("  "));
        let _ = writeln!(text, "{}", line.trim_end());
    }
    for (kind, title) in [(Outcome::Ok, "Notes"), (Outcome::Failed, "Failed")] {
        let remarks = rows.iter().flat_map(|row| row.remarks.iter().map(move |remark| (&row.name, remark)));
        let lines: Vec<_> =
            remarks.filter(|(_, remark)| remark.0 == kind).map(|(name, remark)| format!("  {name:width$}  {}", remark.1)).collect();
        if !lines.is_empty() {
            let _ = writeln!(text, "\n{title}:\n{}", lines.join("\n"));
        }
    }
    let count = |outcome| rows.iter().filter(|row| row.outcome == outcome).count();
    let [ok, failed, skipped] = [Outcome::Ok, Outcome::Failed, Outcome::Skipped].map(count);
    format!("{text}\n{ok} ok, {failed} failed, {skipped} skipped")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn row(name: &'static str, change: impl FnOnce(&mut Observations)) -> Row {
        let mut seen = Observations { gets: 900, writes: 80, ..Observations::default() };
        change(&mut seen);
        judge(name, Duration::from_secs(12), seen)
    }

    fn fail_get(seen: &mut Observations, target: Target, failure: Failure) {
        seen.failed_gets.insert((target, failure), 2);
    }

    fn unavailable() -> Failure {
        Failure::Status(503, Some("E0503".to_owned()))
    }

    #[test]
    fn no_allowance_covers_lost_or_doubled_writes_gets_or_why() {
        let check = |expected, change: &dyn Fn(&mut Observations)| {
            let row = row("scene", |seen| {
                seen.may_interrupt = true;
                change(seen);
            });
            assert_eq!(row.outcome, expected, "{:?}", row.remarks);
        };
        for finding in [Finding::LostWrite, Finding::LostMessage, Finding::DoubledWrite, Finding::DoubledMessage] {
            check(Outcome::Failed, &|seen| seen.findings.extend([(finding, "order-1".to_owned())]));
        }
        check(Outcome::Failed, &|seen| fail_get(seen, Target::Api, unavailable()));
        check(Outcome::Failed, &|seen| fail_get(seen, Target::SmallApp, Failure::WrongBody));
        check(Outcome::Failed, &|seen| fail_get(seen, Target::SmallApp, Failure::Status(404, None)));
        check(Outcome::Failed, &|seen| seen.misleading_why.push("ok".to_owned()));
        check(Outcome::Ok, &|seen| seen.failed_writes.extend([(unavailable(), 1)]));
        check(Outcome::Ok, &|seen| seen.findings.extend([(Finding::Redelivered, "order-1".to_owned())]));
        check(Outcome::Ok, &|_| {});
    }

    #[test]
    fn writes_and_streams_fail_only_where_a_node_goes() {
        assert_eq!(row("scene", |seen| seen.failed_writes.extend([(unavailable(), 1)])).outcome, Outcome::Failed);
        assert_eq!(row("scene", |seen| seen.cut_streams = 1).outcome, Outcome::Failed);
    }

    #[test]
    fn a_broken_revision_fails_no_more_writes_than_are_at_risk() {
        for (failure, count, expected) in [
            (Failure::Status(500, None), 3, Outcome::Ok),
            (Failure::Status(500, None), 4, Outcome::Failed),
            (unavailable(), 1, Outcome::Failed),
        ] {
            let row = row("scene", |seen| {
                seen.writes_at_risk = 3;
                seen.failed_writes.insert(failure, count);
            });
            assert_eq!(row.outcome, expected);
        }
    }

    #[test]
    fn table_shows_figures_notes_and_faults() {
        let rows = [
            row("peak", |seen| seen.notes.push("2 to 5 instances".to_owned())),
            row("lost-machine", |seen| {
                fail_get(seen, Target::SmallApp, unavailable());
                seen.findings.insert((Finding::LostWrite, "order-7".to_owned()));
            }),
            Row::skipped("restore"),
        ];
        expect![[r#"
            SCENE         RESULT   SECONDS   GETS  FAILED  WRITES  FAILED  LOST  DOUBLED  WRONG WHY
            peak          ok            12    900       0      80       0     0        0          0
            lost-machine  FAILED        12    900       2      80       0     1        0          0
            restore       skipped

            Notes:
              peak          2 to 5 instances

            Failed:
              lost-machine  failed GETs of small apps: 2 with 503 E0503
              lost-machine  acknowledged writes that are not in the Store: 1, such as order-7

            1 ok, 1 failed, 1 skipped"#]]
        .assert_eq(&table(&rows));
    }
}
