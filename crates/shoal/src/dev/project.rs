//! The project of `shoal dev`: its manifest or component, the paths to watch, the builds to run and the applied apps.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use cli::{
    failure::{Exit, Failure},
    input::{
        builds::{self, BuildCommand},
        desired_objects::DesiredObjects,
        documents::{Documents, FileArgs},
        manifests::{self, DEFAULT_MANIFEST},
        sources, static_site, temporary_app,
        watch_list::WatchList,
    },
    session::Session,
};
use model::{
    app::Source,
    id::{AppId, ComponentId, Digest, Name},
};

use super::file_watch::{Changes, WatchedPath};

#[derive(Debug)]
pub struct Project {
    file: PathBuf,
    /// The manifest with its variables and overlays.
    args: FileArgs,
    /// As last read; empty until the manifest can be read.
    documents: Documents,
    last_builds: Vec<(ComponentId, BuildCommand)>,
    /// Path and digest of the components as last read.
    digests: BTreeMap<ComponentId, (PathBuf, Digest)>,
    applied: BTreeSet<AppId>,
    logged: BTreeSet<AppId>,
}

impl Project {
    /// Finds the project: `file`, else ./app.yaml, else the web site in the working directory. A directory is its
    /// app.yaml or a web site. `values` has variables and overlays.
    ///
    /// # Errors
    /// A missing file, a directory that is neither, or a variable without a value.
    pub fn find(file: Option<PathBuf>, values: FileArgs) -> Result<Option<Self>, Failure> {
        let file = file.map(|file| manifests::default_in(&file).map_or_else(|| file.clone(), |name| file.join(name)));
        let file = file.or_else(|| manifests::default_in(Path::new(".")).map(PathBuf::from));
        let file = match file {
            Some(file) if file.is_dir() && !file.join("index.html").is_file() => {
                let message = format!("{} has neither an {DEFAULT_MANIFEST} nor an index.html", file.display());
                return Err(Failure::new(Exit::Error, message, "name a manifest, a component or the directory of a web site"));
            }
            Some(file) if !file.exists() => {
                return Err(Failure::new(Exit::Error, format!("there is no file {}", file.display()), "name a manifest or a component"));
            }
            Some(file) => file,
            None if Path::new("index.html").is_file() => ".".into(),
            None => return Ok(None),
        };
        let mut project = Self {
            args: FileArgs { files: vec![file.clone()], ..values }.buffer_pipes()?,
            file,
            documents: Documents::default(),
            last_builds: Vec::new(),
            digests: BTreeMap::new(),
            applied: BTreeSet::new(),
            logged: BTreeSet::new(),
        };
        // The apply reports an invalid manifest; until it is valid, only the file itself is watched.
        project.documents = project.load(None).unwrap_or_default();
        Ok(Some(project))
    }

    /// Reloads the manifest and the components.
    pub async fn desired_objects(&mut self, session: &Session) -> Result<DesiredObjects, Failure> {
        self.documents = self.load(session.globals.namespace.as_ref())?;
        let desired = DesiredObjects::resolve(self.documents.clone(), session).await?;
        self.digests = digests(&desired);
        Ok(desired)
    }

    /// False when components were only rewritten with the same contents, as the own builds do.
    pub fn has_changed(&self, changes: &Changes) -> bool {
        let same = |id: &ComponentId| {
            let known = self.digests.get(id);
            known.is_some_and(|(path, digest)| std::fs::read(path).is_ok_and(|bytes| Digest::of(&bytes) == *digest))
        };
        changes.manifest || !changes.sources.is_empty() || !changes.others.is_empty() || !changes.components.iter().all(same)
    }

    pub fn watched(&self) -> Vec<(WatchedPath, PathBuf)> {
        let mut watched = Vec::new();
        if !self.file.is_dir() {
            watched.push((WatchedPath::Manifest, self.file.clone()));
            watched.extend(self.args.reloadable_files().map(|path| (WatchedPath::Other(path.display().to_string()), path.clone())));
        }
        let inputs = self.documents.input_files().into_iter().chain(sources::project_inputs(&self.documents));
        watched.extend(inputs.map(|(name, path)| (WatchedPath::Other(name), path)));
        for loaded in &self.documents.apps {
            for (name, part) in loaded.app.spec.components.iter().flat_map(|(name, one)| one.parts().map(move |part| (name, part))) {
                let id = loaded.app.id().component(name.clone());
                if let Source::File(file) = part.source {
                    let what = if part.key.is_some() { WatchedPath::Other(file.clone()) } else { WatchedPath::Component(id.clone()) };
                    watched.push((what, loaded.directory.join(file)));
                }
                if let Some(build) = part.build {
                    let directory = loaded.directory.join(&build.dir);
                    let list = WatchList::new(&build.watch, |entry| directory.join(entry));
                    watched.extend(list.expand().into_iter().map(|path| (WatchedPath::Sources(id.clone()), path)));
                    let patterns = list.patterns.iter().map(|pattern| (pattern.clone(), pattern.directory.clone()));
                    watched.extend(patterns.map(|(pattern, directory)| (WatchedPath::NewSources(id.clone(), pattern), directory)));
                }
            }
        }
        watched
    }

    /// Builds whose sources changed, and builds that are new or have a new command.
    pub fn due_builds(&mut self, changes: &Changes) -> Vec<(ComponentId, BuildCommand)> {
        if (changes.manifest || !changes.others.is_empty())
            && let Ok(documents) = self.load(None)
        {
            self.documents = documents;
        }
        // A build may write among its own sources.
        let is_due = |build: &&(ComponentId, BuildCommand)| {
            changes.sources.contains(&build.0) && !build.1.is_current() || !self.last_builds.contains(build)
        };
        let all: Vec<_> = builds::of(&self.documents).collect();
        let due = all.iter().filter(is_due).cloned().collect();
        self.last_builds = all;
        due
    }

    /// Records the applied apps, and reports those that are no longer in the manifest.
    pub fn applied(&mut self, apps: impl Iterator<Item = AppId>, session: &Session) {
        let now: BTreeSet<AppId> = apps.collect();
        for gone in self.applied.difference(&now) {
            let file = self.file.display();
            let within = session.namespace_flag(&gone.namespace);
            let next = format!("next: shoal delete app {}{within}", gone.name);
            session.terminal.hint(format!("app/{gone} is no longer in {file} and keeps running; {next}"));
        }
        self.applied = now;
    }

    /// What is left after a failed build or apply.
    pub fn failure_hint(&self) -> &'static str {
        if self.applied.is_empty() { "waiting for a change" } else { "the previous revision keeps serving; waiting for a change" }
    }

    pub fn newly_applied(&mut self) -> Vec<AppId> {
        let new: Vec<AppId> = self.applied.difference(&self.logged).cloned().collect();
        self.logged.extend(new.iter().cloned());
        new
    }

    fn load(&self, namespace: Option<&Name>) -> Result<Documents, Failure> {
        if self.file.is_dir() {
            return static_site::documents(&self.file, namespace);
        }
        if self.file.extension().is_some_and(|ending| ending == "wasm") {
            let text = temporary_app::manifest(&temporary_app::name_for_file(&self.file), &self.file);
            return Documents::from_text(text, format!("(the app of {})", self.file.display()), namespace);
        }
        Documents::load(&self.args, namespace)
    }
}

fn digests(desired: &DesiredObjects) -> BTreeMap<ComponentId, (PathBuf, Digest)> {
    let loaded = desired.documents.apps.iter();
    let components = loaded
        .flat_map(|loaded| loaded.app.spec.components.iter().map(|(name, component)| (loaded.app.id().component(name.clone()), component)));
    let found = components.filter_map(|(id, component)| {
        let artifact = desired.artifacts.get(&component.source.digest()?)?;
        Some((id, (artifact.path.clone(), artifact.facts.digest)))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {name: hello}\nspec:\n  components:\n    web:\n      source: ./out/hello.wasm\n      \
                            build: {command: make, dir: guest, watch: [src, Makefile]}\n      routes: [{host: hello.localhost}]\n";

    fn project() -> (tempfile::TempDir, Project) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("app.yaml");
        std::fs::write(&file, MANIFEST).expect("written");
        let project = Project::find(Some(file), FileArgs::default()).expect("a file").expect("a project");
        (directory, project)
    }

    #[test]
    fn watches_manifest_component_and_sources() {
        let (directory, project) = project();
        let web: ComponentId = "hello/web".parse().expect("a component");
        let at = |path: &str| directory.path().join(path);
        assert_eq!(
            project.watched(),
            [
                (WatchedPath::Manifest, at("app.yaml")),
                (WatchedPath::Component(web.clone()), at("./out/hello.wasm")),
                (WatchedPath::Sources(web.clone()), at("guest/src")),
                (WatchedPath::Sources(web), at("guest/Makefile")),
            ]
        );
    }

    /// Detects values and files that are created or changed after the start.
    #[test]
    fn watches_files_of_values_and_mounts() {
        let (directory, _) = project();
        let at = |path: &str| directory.path().join(path);
        let object = |kind: &str, data: &str| {
            format!("---\napiVersion: shoal.dev/v1\nkind: {kind}\nmetadata: {{name: db}}\nspec: {{data: {data}}}\n")
        };
        let secret = object("Secret", "{password: {fromFile: ./db/password}, root: {fromFile: /}}");
        let config = object("Config", "{banner: {fromFile: banner.txt}}");
        let app = MANIFEST.replace("build: {command: make, dir: guest, watch: [src, Makefile]}", "files: [{from: prices, to: /prices}]");
        std::fs::write(at("app.yaml"), format!("{app}{secret}{config}")).expect("written");
        let given = FileArgs { var_files: vec![at("no.env")], overlays: vec![at("dev.yaml")], ..FileArgs::default() };
        std::fs::write(at("no.env"), "").expect("written");
        std::fs::write(at("dev.yaml"), "kind: App\nmetadata: {labels: {stage: dev}}\n").expect("written");
        let watched = Project::find(Some(at("app.yaml")), given).expect("a file").expect("a project").watched();
        let others: Vec<&PathBuf> =
            watched.iter().filter(|(subject, _)| matches!(subject, WatchedPath::Other(_))).map(|(_, path)| path).collect();
        assert_eq!(others, [&at("no.env"), &at("dev.yaml"), &at("db/password"), &at("banner.txt"), &at("prices")]);
    }

    #[test]
    fn rebuilds_when_sources_or_command_change() {
        let (directory, mut project) = project();
        let web: ComponentId = "hello/web".parse().expect("a component");
        let only = |sources: bool, manifest: bool| Changes {
            manifest,
            components: BTreeSet::new(),
            sources: sources.then(|| web.clone()).into_iter().collect(),
            others: BTreeSet::new(),
        };
        assert_eq!(project.due_builds(&Changes::all()).len(), 1);
        assert_eq!(project.due_builds(&only(false, true)).len(), 0);
        assert_eq!(project.due_builds(&only(true, false)).len(), 1);
        std::fs::write(directory.path().join("app.yaml"), MANIFEST.replace("make", "just")).expect("written");
        assert_eq!(project.due_builds(&only(false, true)).first().map(|(_, work)| work.command.clone()).as_deref(), Some("just"));
    }

    #[test]
    fn accepts_project_and_web_site_directories() {
        let (directory, _) = project();
        let found = |path: &Path| Project::find(Some(path.to_owned()), FileArgs::default());
        let project = found(directory.path()).expect("an app.yaml").expect("a project");
        assert_eq!(project.watched().first(), Some(&(WatchedPath::Manifest, directory.path().join("app.yaml"))));
        let site = directory.path().join("site");
        std::fs::create_dir(&site).expect("made");
        assert!(found(&site).is_err_and(|failure| failure.render(false).contains("neither an app.yaml nor an index.html")));
        std::fs::write(site.join("index.html"), "hello").expect("written");
        let watched = found(&site).expect("a web site").expect("a project").watched();
        assert!(matches!(watched.as_slice(), [(WatchedPath::Component(_), path)] if path.ends_with("site")), "{watched:?}");
    }

    #[test]
    fn first_apply_has_no_previous_revision() {
        let (_directory, mut project) = project();
        assert_eq!(project.failure_hint(), "waiting for a change");
        project.applied.insert("hello".parse().expect("an app"));
        assert_eq!(project.failure_hint(), "the previous revision keeps serving; waiting for a change");
    }

    #[test]
    fn rejects_missing_file() {
        assert!(Project::find(Some("no/such/app.yaml".into()), FileArgs::default()).is_err());
    }
}
