//! What a cluster does in place of a proxy: files, rate limits, WebSockets and upstreams, each figure beside its goal. Must never
//! hide a goal that is missed or a part that did not run.

mod files;
mod part;
mod policies;
mod sockets;
mod upstreams;

use anyhow::{Result, bail};

use super::{background_load::BackgroundLoad, report::Section};
use part::Figure;
pub use part::Run;

type Part = fn(&Run<'_>) -> Result<Vec<Figure>>;

pub const PARTS: [(&str, Part); 8] = [
    ("files", files::measure),
    ("limit", policies::limit),
    ("idle", sockets::idle),
    ("chat", sockets::chat),
    ("broadcast", sockets::broadcast),
    ("upstream", upstreams::cost),
    ("failover", upstreams::failover),
    ("tunnels", upstreams::tunnels),
];

/// Measures the parts `only`, or all. A part that fails does not keep the others from running.
pub fn measure(run: &Run<'_>, only: &[String]) -> Result<Section> {
    let background = BackgroundLoad::start()?;
    let (mut figures, mut failures) = (Vec::new(), Vec::new());
    for (name, part) in PARTS.into_iter().filter(|(name, _)| only.is_empty() || only.iter().any(|only| only == name)) {
        eprintln!("edge: {name}");
        match part(run) {
            Ok(more) => figures.extend(more),
            Err(error) => failures.push(format!("{name}: {error:#}")),
        }
    }
    let how = format!("`cargo xtask bench edge`; medians of {} rounds; {}", run.rounds, background.finish()?);
    let mut section = Section::new("Files, rate limits, WebSockets and upstreams", &how, &["what", "measured", "goal", "met"]);
    for Figure { what, measured, goal } in figures {
        let (goal, met) = goal.map_or(("", ""), |(goal, is_met)| (goal, if is_met { "yes" } else { "**no**" }));
        section.row(vec![what, measured, goal.to_owned(), met.to_owned()]);
    }
    if !failures.is_empty() {
        section.print();
        bail!("{}", failures.join("\n"));
    }
    Ok(section)
}
