//! `build` of components: runs the commands on this machine, and refuses components that were not built from their sources.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Instant,
};

use clap::Args;
use model::{
    Code,
    app::{Part, Source},
    id::ComponentId,
    problem::Problem,
};
use tokio::process::Command;

use super::{
    build_outputs::Outputs,
    build_record::{self, Difference, Product, Runs},
    documents::Documents,
    output_scan::{self, OutputScan},
    private_files::PrivateFiles,
    project_files,
    watch_list::{WatchList, mistake},
};
use crate::{
    failure::{Exit, Failure},
    output::{sanitize::sanitize_line, style::Style},
    terminal::Terminal,
};

/// A source that changes in each of this many runs of a build is written by that build.
const RUNS_MAX: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildCommand {
    /// Run through `sh -c`.
    pub command: String,
    pub directory: PathBuf,
    /// None if the component's source is not on this machine.
    product: Option<Product>,
    /// The directory of the manifest, if any component of the app has the whole project in `files`.
    project: Option<PathBuf>,
}

impl BuildCommand {
    /// Whether the last build has seen every write to its sources, its own writes included.
    pub fn is_current(&self) -> bool {
        self.product.as_ref().zip(build_record::directory()).is_some_and(|(product, records)| product.is_untouched(&self.command, &records))
    }

    fn is_same_run(&self, other: &Self) -> bool {
        (&self.command, &self.directory) == (&other.command, &other.directory)
    }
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
        let has_project = loaded.app.spec.components.values().any(project_files::is_used_by);
        loaded.app.spec.components.iter().flat_map(move |(name, component)| {
            let builds = component.parts().filter_map(move |part| build_of(part, &loaded.directory, has_project));
            builds.map(|build| (loaded.app.id().component(name.clone()), build))
        })
    })
}

fn build_of(part: Part<'_>, manifest_directory: &Path, has_project: bool) -> Option<BuildCommand> {
    let build = part.build?;
    let directory = manifest_directory.join(&build.dir);
    let watch = WatchList::new(&build.watch, |entry| resolved(&directory.join(entry)));
    let product = output_of(part, manifest_directory).map(|output| Product { output, watch });
    let project = has_project.then(|| manifest_directory.to_owned());
    Some(BuildCommand { command: build.command.clone(), directory, product, project })
}

fn output_of(part: Part<'_>, manifest_directory: &Path) -> Option<PathBuf> {
    let Source::File(from) = part.source else { return None };
    Some(resolved(&manifest_directory.join(from)))
}

/// The same for every spelling of `path`, whether or not its last elements exist yet.
fn resolved(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let below_existing = |above: &Path| Some(above.canonicalize().ok()?.join(absolute.strip_prefix(above).ok()?).components().collect());
    absolute.ancestors().skip(1).find_map(below_existing).unwrap_or_else(|| absolute.clone())
}

/// Runs `builds` in their order; a command that several components share runs once. A build runs again if its sources
/// have changed meanwhile.
///
/// # Errors
/// The first command that cannot start or fails. It has printed the reason itself.
pub async fn run_all(builds: &[(ComponentId, BuildCommand)], terminal: &Terminal) -> Result<(), Failure> {
    let Some(records) = build_record::directory() else { return run_recorded(builds, None, terminal).await };
    let projects: BTreeSet<&PathBuf> = builds.iter().filter_map(|(_, work)| work.project.as_ref()).collect();
    let mut scans: Vec<_> = projects.into_iter().map(|project| OutputScan::begin(project, &records)).collect();
    // A build that fails has outputs too, which an incremental build does not write again.
    let mut built = run_recorded(builds, Some(&records), terminal).await;
    scans.iter_mut().for_each(OutputScan::observe);
    if let Some(name) = scans.iter().find_map(|scan| scan.doubtful().next()).filter(|_| built.is_ok()) {
        terminal.hint(format!("the ignored file {} has changed; building again to see whether the build writes it", sanitize_line(name)));
        scans.iter_mut().for_each(OutputScan::restart);
        built = run_recorded(builds, Some(&records), terminal).await;
        scans.iter_mut().for_each(OutputScan::observe);
    }
    for scan in scans {
        for name in scan.doubtful().filter(|_| built.is_ok()) {
            terminal.hint(format!("note: {} is left out; if the program needs it, give it an entry in `files`", sanitize_line(name)));
        }
        if let Err(error) = scan.record() {
            let records = records.display();
            terminal.hint(format!("cannot record the outputs of the build in {records}, so only `dist` and the like count: {error}"));
        }
    }
    built
}

async fn run_recorded(builds: &[(ComponentId, BuildCommand)], records: Option<&Path>, terminal: &Terminal) -> Result<(), Failure> {
    let products = builds.iter().filter_map(|(name, work)| Some((name, work, work.product.as_ref()?)));
    let outputs: Vec<&Path> = products.clone().map(|(.., product)| product.output.as_path()).collect();
    let mut observed: Vec<_> = products.map(|(name, work, product)| (name, work, product, Runs::new(product, records))).collect();
    let mut due: Vec<_> = builds.iter().map(|(name, work)| (name, work)).collect();
    for count in 1..=RUNS_MAX {
        for (index, (name, work)) in due.iter().enumerate() {
            if !due[..index].iter().any(|(_, earlier)| earlier.is_same_run(work)) {
                observed.iter_mut().filter(|(_, other, ..)| other.is_same_run(work)).for_each(|(.., product, runs)| runs.start(product));
                run(name, work, terminal).await?;
            }
        }
        // After all builds, because a build may write among the sources of another.
        let ran = std::mem::take(&mut due);
        for (name, work, product, runs) in observed.iter_mut().filter(|(_, work, ..)| ran.iter().any(|(_, one)| one.is_same_run(work))) {
            if let Some(path) = runs.end(product, &outputs).filter(|_| count < RUNS_MAX) {
                terminal.hint(format!("{} has changed during the build of {name}, so it runs again", path.display()));
                due.push((*name, *work));
            }
        }
    }
    for (name, work, product, runs) in observed {
        if let Some(records) = records
            && let Err(error) = runs.record(product, &work.command, records)
        {
            terminal.hint(format!("cannot record the sources of {name} in {}, so their times are compared: {error}", records.display()));
        }
    }
    Ok(())
}

/// The process is killed when the future is dropped.
async fn run(name: &ComponentId, work: &BuildCommand, terminal: &Terminal) -> Result<(), Failure> {
    terminal.hint(terminal.err(Style::Dim, &format!("building {name}: {}", work.command)));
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
/// E0216 for each component that was not built from its present sources, or a `watch` list that cannot tell.
pub fn refuse_outdated(documents: &Documents) -> Result<(), Failure> {
    for loaded in &documents.apps {
        for (name, part) in loaded.app.spec.components.iter().flat_map(|(name, component)| component.parts().map(move |part| (name, part)))
        {
            let build = part.build.filter(|_| matches!(part.source, Source::File(_)));
            if let Some((what, help)) = build.and_then(|build| mistake(&build.watch, &loaded.directory.join(&build.dir))) {
                let id = loaded.app.id().component(name.clone());
                return Err(Failure::new(Exit::Error, format!("in `build.watch` of {id}, {what}"), help));
            }
        }
    }
    let builds: Vec<_> = of(documents).filter_map(|(id, work)| Some((id, work.command, work.product?))).collect();
    let outputs = builds.iter().map(|(.., product)| product.output.clone());
    let generated: BTreeSet<PathBuf> = documents.inputs.iter().map(|path| resolved(path)).chain(outputs).collect();
    let here = Path::new(".").canonicalize().unwrap_or_default();
    let shown = |path: &Path| format!("`{}`", path.strip_prefix(&here).unwrap_or(path).display());
    let mut problems = Vec::new();
    for (id, _, product) in &builds {
        let commands: Vec<_> = builds.iter().filter(|(.., other)| other == product).map(|(_, command, _)| command.as_str()).collect();
        // What `watch` names is a source, even if it is also an input or contains the output.
        let ignored =
            generated.iter().filter(|path| !product.watch.paths.iter().any(|watched| watched.starts_with(path))).cloned().collect();
        let change = match product.difference(&commands, &ignored, build_record::directory().as_deref()) {
            None => continue,
            Some(Difference::Changed(path)) => format!("{} has changed since the build of", shown(&path)),
            Some(Difference::Added(path)) => format!("{} was added after the build of", shown(&path)),
            Some(Difference::Removed(path)) => format!("{} was removed after the build of", shown(&path)),
            Some(Difference::Command) => "`build.command` has changed since the build of".to_owned(),
            Some(Difference::Newer(path)) => format!("{} is newer than", shown(&path)),
        };
        let problem = Problem::new(Code::E0216, format!("{change} {}, the source of {id}", shown(&product.output)));
        let help = "run `shoal build`, or apply with --build; to deploy the component as it is, add --prebuilt; \
                    if a file is not a source, add \"!PATH\" to `build.watch`";
        problems.push(problem.help(help));
    }
    if problems.is_empty() { Ok(()) } else { Err(Failure::from_problems(problems.into_iter().collect(), Default::default())) }
}

/// An output directory enters `files` as a whole, so each of its files must come from a build or have an entry.
///
/// # Errors
/// E0216 for each component with other files there.
pub fn refuse_unexplained_outputs(documents: &Documents, builds: Builds) -> Result<(), Failure> {
    let mut problems = Vec::new();
    for loaded in documents.apps.iter().filter(|_| builds != Builds::Trust) {
        for (name, component) in loaded.app.spec.components.iter().filter(|(_, component)| project_files::is_used_by(component)) {
            let outputs = Outputs::of(component, &loaded.directory, build_record::directory().as_deref());
            // The build has just reported that it cannot keep a record.
            if builds == Builds::Run && matches!(outputs, Outputs::Conventional) {
                continue;
            }
            let entries = component.files.iter().map(|file| file.source.written()).filter(|from| !project_files::is_project(from));
            let entries: Vec<PathBuf> = entries.map(|from| loaded.directory.join(from)).collect();
            let mut files = output_scan::unexplained(&loaded.directory, &outputs, &PrivateFiles::new(&documents.inputs).with_own_output());
            files.retain(|file| !entries.iter().any(|entry| loaded.directory.join(file).starts_with(entry)));
            let Some(first) = files.first() else { continue };
            let others = if files.len() > 1 { format!(" and {} more", files.len() - 1) } else { String::new() };
            let id = loaded.app.id().component(name.clone());
            let message = format!("{id} would get `{first}`{others} from an output directory, but no `shoal build` has left that there");
            let help = "move your own files elsewhere, delete earlier outputs, and run `shoal build`; \
                        to deploy the directory as it is, give it an entry in `files`, or add --prebuilt";
            problems.push(Problem::new(Code::E0216, message).help(help));
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(Failure::from_problems(problems.into_iter().collect(), Default::default())) }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn a_source_that_changes_during_a_build_is_never_recorded_as_built() {
        // `step` comes after the source was read, and `$run` counts from 1. The runs belong to two builds.
        for (step, runs, is_current) in [
            ("true", [1, 2], true),
            ("echo $run > src/Cargo.lock", [1, 2], true),
            ("[ $run != 1 ] || echo saved >> src/main", [2, 3], true),
            ("echo same > src/generated", [2, 3], true),
            ("echo $run > src/stamp", [3, 4], true),
            ("echo $run > src/stamp; [ $run != 3 ] || echo saved >> src/main", [3, 4], false),
        ] {
            let root = tempfile::tempdir().unwrap();
            let (at, records) = (|name: &str| root.path().join(name), root.path().join("records"));
            fs::create_dir(at("src")).and_then(|()| fs::write(at("src/main"), "")).unwrap();
            let product = Product { output: at("out"), watch: WatchList::new(&["src".to_owned()], at) };
            let command = format!("echo >> log; run=$(($(wc -l < log))); cp src/main out; {step}");
            let work =
                BuildCommand { command: command.clone(), directory: root.path().into(), product: Some(product.clone()), project: None };
            let builds = [("shop/web".parse().unwrap(), work)];
            for (runs, is_current) in runs.into_iter().zip([is_current, true]) {
                assert!(run_recorded(&builds, Some(&records), &Terminal::detect(true)).await.is_ok());
                assert_eq!(fs::read(at("log")).unwrap().len(), runs, "{step}");
                assert_eq!(fs::read(at("out")).unwrap() == fs::read(at("src/main")).unwrap(), is_current, "{step}");
                assert_eq!(product.difference(&[&command], &BTreeSet::new(), Some(&records)).is_none(), is_current, "{step}");
            }
        }
    }

    #[tokio::test]
    async fn a_shared_command_runs_once_and_a_failure_ends_the_builds() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let build = |name: &str, command: &str| {
            (
                format!("shop/{name}").parse().expect("a name"),
                BuildCommand { command: command.to_owned(), directory: root.path().into(), product: None, project: None },
            )
        };
        let builds = [build("a", "echo 1 >> log"), build("b", "echo 1 >> log"), build("c", "exit 3"), build("d", "echo 2 >> log")];
        let failure = run_all(&builds, &Terminal::detect(true)).await.expect_err("`c` fails").render(false);
        assert!(failure.contains("the build of `shop/c` failed (exit status: 3)"), "{failure}");
        assert_eq!(fs::read_to_string(root.path().join("log")).expect("written"), "1\n");
    }
}
