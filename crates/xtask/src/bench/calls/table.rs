//! The table of `bench calls`: medians, ratios and goals, as a pure function of the samples. Must never round a figure to meet a goal.

use anyhow::{Context as _, Result};
use harness::statistics::median;

use super::{
    load::{Sample, VALUE_BYTES},
    row::{DEPENDENCY_CALLS, Program, Row, Work},
};
use crate::bench::{report::Section, wrk::CONNECTIONS};

const HEAD: [&str; 9] = ["row", "what", "CPU µs per request", "× `hello`", "× baseline", "× other program", "requests/s", "goal", "met"];

/// A row with its samples.
pub struct Outcome {
    pub row: Row,
    /// Why it has no figures.
    pub excuse: Option<String>,
    /// One per round, of the measured program and of the older one.
    samples: [Vec<Sample>; 2],
}

/// What a line of the table shows of a row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Share {
    Whole,
    AskedNode,
    AddedToHello,
    OneCall,
}

/// The most that a figure may be, as a multiple.
enum Goal {
    Hello(f64),
    Baseline(f64),
    PercentOfCore(f64),
    Micros(f64),
}

impl Outcome {
    pub fn new(row: Row, missing_tool: Option<String>) -> Self {
        Self { row, excuse: missing_tool.map(|reason| format!("skipped, {reason}")), samples: Default::default() }
    }

    /// Adds a round: the sample of the measured program, and that of an older one if there is one.
    pub fn add(&mut self, round: &[Sample]) {
        self.samples.iter_mut().zip(round).for_each(|(samples, sample)| samples.push(*sample));
    }

    /// Of the measured program.
    pub fn medians(&self) -> Result<Sample> {
        let of = |figure: fn(&Sample) -> f64| {
            self.median(false, figure).with_context(|| format!("{}: {}", self.row.name(), self.excuse.as_deref().unwrap_or("no round")))
        };
        Ok(Sample { micros: of(|one| one.micros)?, asked_micros: of(|one| one.asked_micros)?, per_second: of(|one| one.per_second)? })
    }

    fn median(&self, is_old: bool, figure: fn(&Sample) -> f64) -> Option<f64> {
        let samples = &self.samples[usize::from(is_old)];
        (self.excuse.is_none() && !samples.is_empty()).then(|| median(samples.iter().map(figure)))
    }
}

pub fn section(outcomes: &[Outcome], rounds: usize, seconds: u64, others: &str) -> Section {
    let how = format!(
        "`cargo xtask bench calls`; CPU time of all processes of three nodes; a fresh sandbox per request; values and messages of \
         {VALUE_BYTES} bytes; {CONNECTIONS} connections; `hello` is that of the same language; medians of {rounds} alternating rounds of \
         {seconds} s; {others}"
    );
    let mut section = Section::new("Requests that make a call", &how, &HEAD);
    lines(outcomes).into_iter().for_each(|line| section.row(line));
    section
}

fn lines(outcomes: &[Outcome]) -> Vec<Vec<String>> {
    let shares = |outcome: &Outcome| match (outcome.row.program, outcome.row.work) {
        _ if outcome.excuse.is_some() => &[Share::Whole][..],
        (Program::Shoal, Work::Hop) => &[Share::Whole, Share::AskedNode],
        (Program::Shoal, Work::LocalLink | Work::RemoteLink) => &[Share::Whole, Share::AddedToHello],
        (_, Work::DependencyCalls) => &[Share::Whole, Share::OneCall],
        _ => &[Share::Whole],
    };
    outcomes.iter().flat_map(|outcome| shares(outcome).iter().map(move |share| line(outcomes, outcome, *share))).collect()
}

fn line(outcomes: &[Outcome], outcome: &Outcome, share: Share) -> Vec<String> {
    let row = outcome.row;
    let whole = |row: Row, is_old| outcomes.iter().find(|other| other.row == row)?.median(is_old, |sample| sample.micros);
    let hello = Row { work: Work::Hello, program: Program::Shoal, ..row };
    let figure = |is_old| match share {
        Share::Whole => whole(row, is_old),
        Share::AskedNode => outcome.median(is_old, |sample| sample.asked_micros),
        Share::AddedToHello => Some(whole(row, is_old)? - whole(hello, is_old)?),
        Share::OneCall => Some((whole(row, is_old)? - whole(hello, is_old)?) / f64::from(DEPENDENCY_CALLS)),
    };
    let micros = figure(false);
    let ratio = |base: Option<f64>| Some(micros? / base?);
    let to_hello = ratio(whole(hello, false)).filter(|_| row.needs_cluster());
    // nginx only forwards, so it is the baseline of the node that forwards.
    let baseline = row.baseline().filter(|_| share == if row.work == Work::Hop { Share::AskedNode } else { Share::Whole });
    let to_baseline = ratio(baseline.and_then(|baseline| whole(baseline, false)));
    let percent = micros.filter(|_| row.work == Work::Idle).map(|micros_per_second| micros_per_second / 1e4);
    let (goal, is_met) = match goal(row, share) {
        Some(Goal::Hello(max)) => (format!("≤ {max} × `hello`"), to_hello.map(|ratio| ratio <= max)),
        Some(Goal::Baseline(max)) => (format!("≤ {max} × nginx"), to_baseline.map(|ratio| ratio <= max)),
        Some(Goal::PercentOfCore(max)) => (format!("≤ {max} % of a core"), percent.map(|percent| percent <= max)),
        Some(Goal::Micros(max)) => (format!("≤ {max} µs"), micros.map(|micros| micros <= max)),
        None => (String::new(), None),
    };
    let met = is_met.map_or(if goal.is_empty() { "" } else { "not measured" }, |is_met| if is_met { "yes" } else { "**no**" });
    let (name, what) = match share {
        Share::Whole => (format!("`{}`", row.name()), row.title()),
        Share::AskedNode => (String::new(), "of that, the forwarding node alone".to_owned()),
        Share::AddedToHello => (String::new(), "of that, added by the call".to_owned()),
        Share::OneCall => (String::new(), "of that, added by one call".to_owned()),
    };
    let number = |number: Option<f64>, digits: usize| number.map_or_else(String::new, |number| format!("{number:.digits$}"));
    let measured =
        percent.map_or_else(|| number(micros, if share == Share::OneCall { 2 } else { 1 }), |percent| format!("{percent:.2} % of a core"));
    let rate = outcome.median(false, |sample| sample.per_second).filter(|_| share == Share::Whole && row.work != Work::Idle);
    vec![
        name,
        what,
        outcome.excuse.clone().unwrap_or(measured),
        number(to_hello, 2),
        to_baseline.zip(baseline).map_or_else(String::new, |(ratio, baseline)| format!("{ratio:.2} × `{}`", baseline.name())),
        number(ratio(figure(true)), 2),
        number(rate, 0),
        goal,
        met.to_owned(),
    ]
}

fn goal(row: Row, share: Share) -> Option<Goal> {
    match (row.program, row.work, share) {
        (Program::Shoal, Work::Read(_) | Work::SpreadRead, _) => Some(Goal::Hello(3.0)),
        (Program::Shoal, Work::LocalLink, Share::AddedToHello) | (_, Work::Dependency, _) => Some(Goal::Hello(1.5)),
        (_, _, Share::OneCall) => Some(Goal::Micros(0.5)),
        (Program::Shoal, Work::Hop, Share::AskedNode) => Some(Goal::Baseline(1.5)),
        (Program::Shoal, Work::Idle, _) => Some(Goal::PercentOfCore(0.5)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::{super::row, *};

    /// The row `name` with one round, in which the asked node has a third of the time; skipped without one.
    fn outcome(name: &str, micros: &[f64]) -> Outcome {
        let row = row::all().into_iter().find(|row| row.name() == name).unwrap();
        let mut outcome = Outcome::new(row, micros.is_empty().then(|| "needs it".to_owned()));
        outcome.add(&micros.iter().map(|&micros| Sample { micros, asked_micros: micros / 3.0, per_second: 9.0 }).collect::<Vec<_>>());
        outcome
    }

    #[test]
    fn judges_each_goal_by_its_own_base() {
        let outcomes = [
            outcome("hello", &[100.0, 200.0]),
            outcome("hop", &[240.0]),
            outcome("hop-nginx", &[64.0]),
            outcome("link-local", &[190.0, 380.0]),
            outcome("dependency-calls", &[2_100.0]),
            outcome("read", &[300.1]),
            outcome("hello-wasmtime", &[]),
            outcome("read-js", &[900.0]),
            outcome("idle", &[4_000.0]),
        ];
        let shown: String = lines(&outcomes).iter().map(|line| format!("{}|{}\n", line[0], line[2..].join("|"))).collect();
        expect![[r#"
            `hello`|100.0|1.00||0.50|9||
            `hop`|240.0|2.40|||9||
            |80.0|0.80|1.25 × `hop-nginx`|||≤ 1.5 × nginx|yes
            `hop-nginx`|64.0||||9||
            `link-local`|190.0|1.90||0.50|9||
            |90.0|0.90||0.50||≤ 1.5 × `hello`|yes
            `dependency-calls`|2100.0|21.00|||9||
            |0.20|0.00||||≤ 0.5 µs|yes
            `read`|300.1|3.00|||9|≤ 3 × `hello`|**no**
            `hello-wasmtime`|skipped, needs it||||||
            `read-js`|900.0||||9|≤ 3 × `hello`|not measured
            `idle`|0.40 % of a core|||||≤ 0.5 % of a core|yes
        "#]]
        .assert_eq(&shown);
    }
}
