//! `build` of components: runs the commands on this machine, and finds components that are older than their sources.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant, SystemTime},
};

use model::{
    Code,
    app::{Build, Source},
    id::{AppId, ComponentId},
    problem::Problem,
};
use tokio::process::Command;

use super::documents::Documents;
use crate::{
    failure::{Exit, Failure},
    output::style::Style,
    terminal::Terminal,
};

/// Files and directories below one path that are compared: the warning must not delay an apply.
const ENTRIES_MAX: usize = 20_000;

/// A checkout writes sources and a committed component in any order.
const CHECKOUT_SPAN: Duration = Duration::from_secs(1);

/// Written by tools, also by the build itself and by tests.
const GENERATED: [&str; 3] = ["node_modules", "target", "__pycache__"];

/// Glue that `shoal new` of 0.2 has copied into a project.
struct CopiedTools {
    file: &'static str,
    /// A text by which that file is known.
    mark: &'static str,
    warning: &'static str,
}

const COPIED_TOOLS: &[CopiedTools] = &[
    CopiedTools {
        file: "tools/host.js",
        mark: "requireSandbox",
        warning: "\
warning: with the tools/ of Shoal 0.2 uploaded files are corrupted, NODE_ENV is always `development`, and locales are ignored
  = help: set `build.command` to   shoal componentize src/app.js   (or src/app.ts), and delete tools/, wit/ and build.sh",
    },
    CopiedTools {
        file: "tools/component.py",
        mark: "IncomingHandler",
        warning: "\
warning: with the tools/ of Shoal 0.2 the top level of a module gets no settings, so a default such as a development secret stays in use
  = help: set `build.command` to   shoal componentize src/app.py   and delete tools/, wit/, build.sh and the requirement componentize-py",
    },
    CopiedTools {
        file: "src/host/host_http_wasip1.go",
        mark: "func serve(incoming",
        warning: "\
warning: with the src/host/ of Shoal 0.2 `main` never runs, a call blocks all goroutines and ignores timeouts, and no database can be reached
  = help: call http.ListenAndServe in `main`, set `build.command` to   shoal componentize ./src   and delete src/host/, tools/, wit/ and build.sh",
    },
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildCommand {
    /// Run through `sh -c`.
    pub command: String,
    pub directory: PathBuf,
}

/// When a path was changed.
type Change = (SystemTime, PathBuf);

/// What was changed last at or below a path.
#[derive(Default)]
struct Newest {
    file: Option<Change>,
    directory: Option<Change>,
}

/// The builds of `documents`.
pub fn of(documents: &Documents) -> impl Iterator<Item = (ComponentId, BuildCommand)> {
    with_build(documents)
        .map(|(id, _, build, directory)| (id, BuildCommand { command: build.command.clone(), directory: directory.join(&build.dir) }))
}

fn with_build(documents: &Documents) -> impl Iterator<Item = (ComponentId, &Source, &Build, &Path)> {
    documents.apps.iter().flat_map(|loaded| {
        loaded.app.spec.components.iter().filter_map(|(name, component)| {
            Some((loaded.app.id().component(name.clone()), &component.source, component.build.as_ref()?, loaded.directory.as_path()))
        })
    })
}

/// Runs `builds` in their order; a command that several components share runs once.
///
/// # Errors
/// The first command that cannot start or fails. It has printed the reason itself.
pub async fn run_all(builds: &[(ComponentId, BuildCommand)], terminal: &Terminal) -> Result<(), Failure> {
    for (index, (name, work)) in builds.iter().enumerate() {
        if builds[..index].iter().all(|(_, earlier)| earlier != work) {
            run(name, work, terminal).await?;
        }
    }
    Ok(())
}

/// The process is killed when the future is dropped.
async fn run(name: &ComponentId, work: &BuildCommand, terminal: &Terminal) -> Result<(), Failure> {
    terminal.hint(terminal.err(Style::Dim, &format!("building {name}: {}", work.command)));
    let is_there = |tools: &&CopiedTools| fs::read_to_string(work.directory.join(tools.file)).is_ok_and(|text| text.contains(tools.mark));
    if let Some(tools) = COPIED_TOOLS.iter().find(is_there).filter(|_| !work.command.contains("shoal componentize")) {
        terminal.eprint(tools.warning);
    }
    let start = Instant::now();
    let mut child = Command::new("sh");
    // `shoal` in the command is this program, also if another one or none is on the PATH.
    let own = std::env::current_exe().ok().filter(|path| path.exists()).map(|path| ("SHOAL_PROGRAM", path));
    let script = format!("{}{}", if own.is_some() { r#"shoal() { "$SHOAL_PROGRAM" "$@"; }; "# } else { "" }, work.command);
    child.envs(own);
    // The terminal input belongs to the user, and standard output to the result of the command.
    child.arg("-c").arg(script).current_dir(&work.directory).stdin(Stdio::null()).stdout(io::stderr()).kill_on_drop(true);
    let failed = |what: String| Failure::new(Exit::Error, format!("the build of `{name}` {what}"), "");
    let status = child.status().await.map_err(|error| failed(format!("cannot start in {}: {error}", work.directory.display())))?;
    if !status.success() {
        return Err(failed(format!("failed ({status})")));
    }
    terminal.hint(terminal.err(Style::Dim, &format!("built {name} in {:.1}s", start.elapsed().as_secs_f64())));
    Ok(())
}

/// A warning for each component with a newer file in `build.watch`, or else a newer directory: only that shows a removed file.
pub fn outdated(documents: &Documents) -> Vec<(AppId, Problem)> {
    let warning = |(id, source, build, directory): (ComponentId, &Source, &Build, &Path)| {
        let (Source::File(from) | Source::Digest { from, .. }) = source else { return None };
        let (built_at, _) = newest(directory.join(from)).file?;
        let (files, directories): (Vec<_>, Vec<_>) =
            build.watch.iter().map(|path| newest(directory.join(&build.dir).join(path))).map(|one| (one.file, one.directory)).unzip();
        let newer = |changes: Vec<Option<Change>>| {
            let (_, path) = changes.into_iter().flatten().max().filter(|(at, _)| *at > built_at + CHECKOUT_SPAN)?;
            let shown = path.strip_prefix(directory).unwrap_or(&path).components().collect::<PathBuf>();
            Some(if shown.as_os_str().is_empty() { ".".to_owned() } else { shown.display().to_string() })
        };
        let change = newer(files)
            .map(|file| format!("`{file}` is newer than"))
            .or_else(|| newer(directories).map(|directory| format!("a file in `{directory}` was removed or renamed after the build of")))?;
        let message = format!("{change} `{from}`, the source of component `{}`", id.component);
        Some((id.app, Problem::new(Code::E0216, message).help("run `shoal build`, or apply with --build")))
    };
    with_build(documents).filter_map(warning).collect()
}

fn newest(path: PathBuf) -> Newest {
    let (mut open, mut found) = (vec![path], Newest::default());
    for _ in 0..ENTRIES_MAX {
        let Some(path) = open.pop() else { break };
        let Ok(changed_at) = path.metadata().and_then(|one| one.modified()) else { continue };
        let Ok(entries) = fs::read_dir(&path) else {
            found.file = found.file.max(Some((changed_at, path)));
            continue;
        };
        let is_source = |name: &str| !name.starts_with('.') && !GENERATED.contains(&name);
        let (sources, others): (Vec<_>, Vec<_>) = entries.flatten().partition(|entry| is_source(&entry.file_name().to_string_lossy()));
        open.extend(sources.iter().map(fs::DirEntry::path));
        // A new swap file or `__pycache__` changes its directory too.
        let is_cause =
            |entry: &fs::DirEntry| entry.metadata().and_then(|one| one.created()).is_ok_and(|at| at + CHECKOUT_SPAN >= changed_at);
        if !others.iter().any(is_cause) {
            found.directory = found.directory.max(Some((changed_at, path)));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_shared_command_runs_once_and_a_failure_ends_the_builds() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let build = |name: &str, command: &str| {
            (format!("shop/{name}").parse().expect("a name"), BuildCommand { command: command.to_owned(), directory: root.path().into() })
        };
        let builds = [build("a", "echo 1 >> log"), build("b", "echo 1 >> log"), build("c", "exit 3"), build("d", "echo 2 >> log")];
        let failure = run_all(&builds, &Terminal::detect(true)).await.expect_err("`c` fails").render(false);
        assert!(failure.contains("the build of `shop/c` failed (exit status: 3)"), "{failure}");
        assert_eq!(fs::read_to_string(root.path().join("log")).expect("written"), "1\n");
    }
}
