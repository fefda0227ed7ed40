//! `build` of components: runs the commands on this machine, and refuses components that were not built from their sources.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Instant,
};

use clap::Args;
use model::{
    Code,
    app::{Component, Source},
    id::ComponentId,
    problem::Problem,
};
use tokio::process::Command;

use super::{
    build_record::{Difference, Product},
    documents::Documents,
};
use crate::{
    failure::{Exit, Failure},
    output::style::Style,
    terminal::Terminal,
};

/// Glue that `shoal new` of 0.2 has copied into a project. It builds components that give wrong results.
struct CopiedTools {
    file: &'static str,
    /// A text by which that file is known.
    mark: &'static str,
    fault: &'static str,
    help: &'static str,
}

const COPIED_TOOLS: &[CopiedTools] = &[
    CopiedTools {
        file: "tools/host.js",
        mark: "requireSandbox",
        fault: "with the tools/ of Shoal 0.2 uploaded files are corrupted, NODE_ENV is always `development`, and locales are ignored",
        help: "set `build.command` to   shoal componentize src/app.js   (or src/app.ts), and delete tools/, wit/ and build.sh",
    },
    CopiedTools {
        file: "tools/component.py",
        mark: "IncomingHandler",
        fault: "with the tools/ of Shoal 0.2 the top level of a module gets no settings, so a default such as a development secret stays in use",
        help: "set `build.command` to   shoal componentize src/app.py   and delete tools/, wit/, build.sh and the requirement componentize-py",
    },
    CopiedTools {
        file: "src/host/host_http_wasip1.go",
        mark: "func serve(incoming",
        fault: "with the src/host/ of Shoal 0.2 `main` never runs, a call blocks all goroutines and ignores timeouts, and no database can be reached",
        help: "call http.ListenAndServe in `main`, set `build.command` to   shoal componentize ./src   and delete src/host/, tools/, wit/ and build.sh",
    },
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildCommand {
    /// Run through `sh -c`.
    pub command: String,
    pub directory: PathBuf,
    /// None if the component's source is not on this machine.
    product: Option<Product>,
}

/// The arguments of commands that use components which are built already.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct PrebuiltArgs {
    /// Use the components as they are, even if their sources have changed; for components that another step has built.
    #[arg(long)]
    pub prebuilt: bool,
}

/// What a command does about the `build` of components.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Builds {
    Run,
    RefuseOutdated,
    Trust,
}

impl From<PrebuiltArgs> for Builds {
    fn from(args: PrebuiltArgs) -> Self {
        if args.prebuilt { Self::Trust } else { Self::RefuseOutdated }
    }
}

/// The builds of `documents`.
pub fn of(documents: &Documents) -> impl Iterator<Item = (ComponentId, BuildCommand)> {
    documents.apps.iter().flat_map(|loaded| {
        let components = loaded.app.spec.components.iter();
        components.filter_map(|(name, component)| Some((loaded.app.id().component(name.clone()), build_of(component, &loaded.directory)?)))
    })
}

fn build_of(component: &Component, manifest_directory: &Path) -> Option<BuildCommand> {
    let build = component.build.as_ref()?;
    let directory = manifest_directory.join(&build.dir);
    let watch = build.watch.iter().map(|path| resolved(&directory.join(path))).collect();
    let product = output_of(component, manifest_directory).map(|output| Product { output, watch });
    Some(BuildCommand { command: build.command.clone(), directory, product })
}

fn output_of(component: &Component, manifest_directory: &Path) -> Option<PathBuf> {
    let Source::File(from) = &component.source else { return None };
    Some(resolved(&manifest_directory.join(from)))
}

/// The same for every spelling of `path`, whether or not its last elements exist yet.
fn resolved(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let below_existing = |above: &Path| Some(above.canonicalize().ok()?.join(absolute.strip_prefix(above).ok()?).components().collect());
    absolute.ancestors().skip(1).find_map(below_existing).unwrap_or_else(|| absolute.clone())
}

fn records() -> Option<PathBuf> {
    Some(registry::cache_directory()?.join("builds"))
}

/// Runs `builds` in their order; a command that several components share runs once.
///
/// # Errors
/// The first command that cannot start or fails. It has printed the reason itself.
pub async fn run_all(builds: &[(ComponentId, BuildCommand)], terminal: &Terminal) -> Result<(), Failure> {
    for (index, (name, work)) in builds.iter().enumerate() {
        if builds[..index].iter().all(|(_, earlier)| (&earlier.command, &earlier.directory) != (&work.command, &work.directory)) {
            run(name, work, terminal).await?;
        }
    }
    // After all builds, because a build may write among the sources of another.
    for (name, work) in builds {
        if let (Some(product), Some(records)) = (&work.product, records())
            && let Err(error) = product.record(&work.command, &records)
        {
            terminal.hint(format!("cannot record the sources of {name} in {}, so their times are compared: {error}", records.display()));
        }
    }
    Ok(())
}

/// The process is killed when the future is dropped.
async fn run(name: &ComponentId, work: &BuildCommand, terminal: &Terminal) -> Result<(), Failure> {
    terminal.hint(terminal.err(Style::Dim, &format!("building {name}: {}", work.command)));
    let is_there = |tools: &&CopiedTools| fs::read_to_string(work.directory.join(tools.file)).is_ok_and(|text| text.contains(tools.mark));
    if let Some(tools) = COPIED_TOOLS.iter().find(is_there).filter(|_| !work.command.contains("shoal componentize")) {
        return Err(Failure::new(Exit::Error, format!("`{name}` is not built: {}", tools.fault), tools.help));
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

/// # Errors
/// E0216 for each component that was not built from its present sources.
pub fn refuse_outdated(documents: &Documents) -> Result<(), Failure> {
    let builds: Vec<_> = of(documents).filter_map(|(id, work)| Some((id, work.command, work.product?))).collect();
    let outputs = builds.iter().map(|(.., product)| product.output.clone());
    let generated: BTreeSet<PathBuf> = documents.inputs.iter().map(|path| resolved(path)).chain(outputs).collect();
    let here = Path::new(".").canonicalize().unwrap_or_default();
    let shown = |path: &Path| format!("`{}`", path.strip_prefix(&here).unwrap_or(path).display());
    let mut problems = Vec::new();
    for (id, _, product) in &builds {
        let commands: Vec<_> = builds.iter().filter(|(.., other)| other == product).map(|(_, command, _)| command.as_str()).collect();
        // What `watch` names is a source, even if it is also an input or contains the output.
        let ignored = generated.iter().filter(|path| !product.watch.iter().any(|watched| watched.starts_with(path))).cloned().collect();
        let change = match product.difference(&commands, &ignored, records().as_deref()) {
            None => continue,
            Some(Difference::Changed(path)) => format!("{} has changed since the build of", shown(&path)),
            Some(Difference::Added(path)) => format!("{} was added after the build of", shown(&path)),
            Some(Difference::Removed(path)) => format!("{} was removed after the build of", shown(&path)),
            Some(Difference::Command) => "`build.command` has changed since the build of".to_owned(),
            Some(Difference::Newer(path)) => format!("{} is newer than", shown(&path)),
        };
        let problem = Problem::new(Code::E0216, format!("{change} {}, the source of {id}", shown(&product.output)));
        problems.push(problem.help("run `shoal build`, or apply with --build; to deploy the component as it is, add --prebuilt"));
    }
    if problems.is_empty() { Ok(()) } else { Err(Failure::from_problems(problems.into_iter().collect(), Default::default())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_shared_command_runs_once_and_a_failure_ends_the_builds() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let build = |name: &str, command: &str| {
            (
                format!("shop/{name}").parse().expect("a name"),
                BuildCommand { command: command.to_owned(), directory: root.path().into(), product: None },
            )
        };
        let builds = [build("a", "echo 1 >> log"), build("b", "echo 1 >> log"), build("c", "exit 3"), build("d", "echo 2 >> log")];
        let failure = run_all(&builds, &Terminal::detect(true)).await.expect_err("`c` fails").render(false);
        assert!(failure.contains("the build of `shop/c` failed (exit status: 3)"), "{failure}");
        assert_eq!(fs::read_to_string(root.path().join("log")).expect("written"), "1\n");

        fs::create_dir(root.path().join("tools"))
            .and_then(|()| fs::write(root.path().join("tools/host.js"), "requireSandbox"))
            .expect("written");
        let failure = run_all(&builds, &Terminal::detect(true)).await.expect_err("old tools").render(false);
        assert!(failure.contains("`shop/a` is not built: with the tools/ of Shoal 0.2"), "{failure}");
    }
}
