//! `shoal profile`: samples a running component, and shows the functions that use its CPU time.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Context;
use api::v1::ProfileQuery;
use clap::Args;

use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::{self, Target},
    output::{age, profile::Profile, sanitize::sanitize_line},
    session::Session,
};

/// One request to the server. It leaves a busy worker three seconds to answer.
const SLICE: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  shoal profile shop/web                      the hottest functions of the next 30 seconds
  shoal profile shop/web --to web.folded      also all stacks, for a flame graph

The component is not restarted, and must be busy meanwhile. Ctrl-C ends the profile early, and shows it.")]
pub struct ProfileArgs {
    /// The component.
    #[arg(value_name = "APP/COMPONENT")]
    target: String,
    /// How long to sample.
    #[arg(long = "for", value_name = "TIME", default_value = "30s", value_parser = age::parse_span)]
    length: Duration,
    /// How many functions to show.
    #[arg(long, value_name = "N", default_value_t = 20)]
    functions: usize,
    /// Write folded stacks to this file.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
}

#[derive(Default)]
struct Recording {
    profile: Profile,
    nodes: BTreeSet<String>,
    gaps: BTreeSet<String>,
}

pub async fn run(args: ProfileArgs, session: &Session) -> Outcome {
    let (app, name) = Target::component(&args.target, &session.namespace())?;
    let within = session.namespace_flag(&app.namespace);
    let view = session.client().await?.app(&app).await?;
    let Some(spec) = view.spec["components"].get(name.as_str()) else { return Err(target::no_component(&app, &name, &within)) };
    if !spec["upstream"].is_null() {
        let message = format!("`{}` is an upstream, which does not run in a sandbox", args.target);
        return Err(Failure::new(Exit::Error, message, "use the profiler of its language on its own machine"));
    }
    if let Some(path) = &args.to {
        // The samples must not be lost to a wrong path.
        std::fs::File::options().create(true).append(true).open(path).with_context(|| format!("cannot write {}", path.display()))?;
    }
    let terminal = &session.terminal;
    terminal.hint(format!("sampling {} for {}", args.target, age::brief(args.length)));
    let mut recording = Recording::default();
    let query = ProfileQuery { component: app.component(name), duration_ms: 0 };
    let ended = tokio::select! {
        ended = record(query, args.length, &mut recording, session) => ended,
        Ok(()) = tokio::signal::ctrl_c() => Ok(()),
    };
    let Recording { profile, nodes, gaps } = recording;
    gaps.iter().for_each(|gap| terminal.eprint(format!("warning: samples are missing from {}", sanitize_line(gap))));
    if profile.samples() == 0 {
        ended?;
        let help = format!("send it requests during the profile; `shoal top apps{within}` shows its CPU usage");
        return Err(Failure::new(Exit::Error, format!("no sample found `{}` computing", args.target), help));
    }
    terminal.hint(format!("{} samples from {}", profile.samples(), Vec::from_iter(nodes).join(", ")));
    terminal.print(profile.hottest(args.functions).render(terminal.width));
    if !profile.has_names() {
        terminal.hint("the component has no function names: build it without stripping symbols, in Rust with `strip = \"debuginfo\"`");
    }
    if let Some(path) = &args.to {
        std::fs::write(path, profile.folded()).with_context(|| format!("cannot write {}", path.display()))?;
    }
    ended.map(|()| Exit::Done)
}

async fn record(mut query: ProfileQuery, length: Duration, recording: &mut Recording, session: &Session) -> Result<(), Failure> {
    let start = Instant::now();
    while let Some(left) = length.checked_sub(start.elapsed()) {
        let slice = left.min(SLICE);
        query.duration_ms = slice.as_millis() as u64;
        // Without an instance, the server answers at once.
        let slice_end = tokio::time::sleep(slice);
        let view = session.client().await?.profile(&query).await?;
        recording.profile.add(view.stacks);
        recording.nodes.extend(view.nodes);
        recording.gaps.extend(view.gaps);
        slice_end.await;
    }
    Ok(())
}
