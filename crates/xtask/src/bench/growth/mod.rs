//! The CPU time of many operations at a usual size and at ten times that size, beside a plain baseline. It finds the features that are
//! slow or grow faster than their input. Must never show a figure for a wrong result.

mod programs;
mod scripts;
mod table;

use std::{thread, time::Duration};

use anyhow::{Result, anyhow, bail};
use harness::{processes, statistics::median};

use super::{Options, report::Section, server::Bench};
use programs::{Call, Language, Program};
use scripts::{Interface, Script};

const FACTOR: u32 = 10;

/// A process is idle when it uses less than a twentieth of this interval.
const IDLE_INTERVAL: Duration = Duration::from_millis(50);

/// A node with hundreds of apps may never be that idle.
const IDLE_ATTEMPTS: usize = 40;

struct Operation {
    name: &'static str,
    description: &'static str,
    size: u32,
    work: Work,
}

#[derive(Clone, Copy)]
enum Work {
    Call(Language, Call),
    Script(Interface, Script),
}

/// The CPU time of an operation at one size.
#[derive(Clone, Copy)]
struct Cost {
    millis: f64,
    baseline_millis: f64,
}

/// The costs at both sizes.
struct Figures {
    usual: Cost,
    large: Cost,
}

pub fn has_row(only: &str) -> bool {
    table::operations().any(|operation| operation.is_selected_by(only))
}

pub fn measure(bench: &Bench, options: &Options) -> Result<Section> {
    let (only, rounds) = (&options.only, options.rounds);
    let mut rows = Vec::new();
    let mut running: Option<(Language, Result<Program<'_>>)> = None;
    for operation in table::operations().filter(|operation| only.is_empty() || only.iter().any(|only| operation.is_selected_by(only))) {
        eprintln!("bench: {}", operation.name);
        running.take_if(|(language, _)| !matches!(operation.work, Work::Call(needed, _) if needed == *language));
        let figures = match operation.work {
            Work::Call(language, call) => match &running.get_or_insert_with(|| (language, Program::start(bench, language))).1 {
                // The smallest size loads what the program initializes at its first use.
                Ok(program) => {
                    program.measure(call, 1).and_then(|_| Figures::measure(operation.size, rounds, |size| program.measure(call, size)))
                }
                Err(error) => Err(anyhow!("starting the program: {error:#}")),
            },
            Work::Script(interface, script) => Figures::measure(operation.size, rounds, |size| script.measure(bench, interface, size)),
        };
        rows.push((operation, figures));
    }
    // The tables of two programs are compared row by row.
    if options.against.is_none() {
        sort_worst_first(&mut rows);
    }
    report(&rows, rounds)
}

fn sort_worst_first(rows: &mut [(Operation, Result<Figures>)]) {
    let badness = |figures: &Result<Figures>| figures.as_ref().map_or(f64::INFINITY, Figures::badness);
    rows.sort_by(|(_, left), (_, right)| badness(right).total_cmp(&badness(left)));
}

/// With a failed operation, it prints the table and returns the errors.
fn report(rows: &[(Operation, Result<Figures>)], rounds: usize) -> Result<Section> {
    let mut section = Section::new(
        "Growth",
        &format!(
            "CPU time of one node and the CLI; medians of {rounds} rounds. The baseline and the ratio are for ten times N. \
             A higher ratio and a growth above 10 make a row worse"
        ),
        &["name", "operation", "interface", "N", "CPU ms", "at ten times", "growth", "baseline", "baseline ms", "ratio"],
    );
    let mut failures = Vec::new();
    for (operation, figures) in rows {
        let [usual, large, growth, baseline, ratio] = match figures {
            Ok(figures @ Figures { usual, large }) => {
                [usual.millis, large.millis, figures.growth(), large.baseline_millis, figures.ratio()].map(|figure| format!("{figure:.1}"))
            }
            Err(error) => {
                failures.push(format!("`{}` has failed: {error:#}", operation.name));
                ["failed", "", "", "", ""].map(str::to_owned)
            }
        };
        let Operation { name, description, size, work } = operation;
        let cells = [name, description, work.interface(), &size.to_string(), &usual, &large, &growth, work.baseline(), &baseline, &ratio];
        section.row(cells.map(str::to_owned).to_vec());
    }
    if !failures.is_empty() {
        section.print();
        bail!(failures.join("\n"));
    }
    Ok(section)
}

/// The CPU time of `process` and its descendants during `work`. It first lets them finish what earlier steps have left.
fn cpu_millis<T>(process: u32, work: impl FnOnce() -> Result<T>) -> Result<(f64, T)> {
    let used = || anyhow::Ok(processes::cpu_micros_with_exited(process)? / 1e3);
    let mut before = used()?;
    for _ in 0..IDLE_ATTEMPTS {
        thread::sleep(IDLE_INTERVAL);
        let earlier = std::mem::replace(&mut before, used()?);
        if before - earlier < IDLE_INTERVAL.as_secs_f64() * 1e3 / 20.0 {
            break;
        }
    }
    let result = work()?;
    Ok((used()? - before, result))
}

impl Operation {
    fn is_selected_by(&self, only: &str) -> bool {
        self.name == only || self.work.interface().eq_ignore_ascii_case(only)
    }
}

impl Work {
    fn interface(self) -> &'static str {
        match self {
            Self::Call(Language::Rust, _) => "Rust",
            Self::Call(Language::Go, _) => "Go",
            Self::Call(Language::JavaScript, _) => "JavaScript",
            Self::Call(Language::Python, _) => "Python",
            Self::Script(Interface::Cli, _) => "CLI",
            Self::Script(Interface::Api, _) => "API",
            Self::Script(Interface::Gateway, _) => "gateway",
        }
    }

    fn baseline(self) -> &'static str {
        match self {
            Self::Call(_, call) => call.baseline(),
            Self::Script(_, script) => script.baseline.0,
        }
    }
}

impl Figures {
    fn measure(size: u32, rounds: usize, cost: impl Fn(u32) -> Result<Cost>) -> Result<Self> {
        let at = |size| {
            let costs = (0..rounds).map(|_| cost(size)).collect::<Result<Vec<_>>>()?;
            let of = |figure: fn(&Cost) -> f64| median(costs.iter().map(figure));
            anyhow::Ok(Cost { millis: of(|cost| cost.millis), baseline_millis: of(|cost| cost.baseline_millis) })
        };
        Ok(Self { usual: at(size)?, large: at(size * FACTOR)? })
    }

    fn growth(&self) -> f64 {
        self.large.millis / self.usual.millis
    }

    fn ratio(&self) -> f64 {
        self.large.millis / self.large.baseline_millis
    }

    /// The ratio at a hundred times the size, if the baseline is linear and the operation is no better than linear.
    fn badness(&self) -> f64 {
        self.ratio() * (self.growth() / f64::from(FACTOR)).max(1.0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_name_selects_one_operation() {
        let names: BTreeSet<_> = table::operations().map(|operation| operation.name).collect();
        for name in names {
            assert_eq!(table::operations().filter(|operation| operation.is_selected_by(name)).count(), 1, "{name}");
        }
    }

    #[test]
    fn a_failure_comes_first_and_fails_the_command() {
        let cost = |millis| Cost { millis, baseline_millis: 10.0 };
        let figures = |usual, large| Ok(Figures { usual: cost(usual), large: cost(large) });
        let results = [figures(2.0, 20.0), figures(5.0, 50.0), figures(0.3, 30.0), Err(anyhow!("a wrong answer"))];
        let mut rows: Vec<_> = table::operations().zip(results).collect();
        sort_worst_first(&mut rows);
        let order: Vec<_> = rows.iter().map(|(_, figures)| figures.as_ref().ok().map(Figures::ratio)).collect();
        assert_eq!(order, [None, Some(3.0), Some(5.0), Some(2.0)]);
        assert!(report(&rows, 1).is_err_and(|error| error.to_string().ends_with("has failed: a wrong answer")));
        assert!(report(&rows[1..], 1).is_ok());
    }
}
