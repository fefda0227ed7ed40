//! A directory as the source of a component: packs it into one artifact, which nodes serve themselves. For a cluster with
//! older nodes it becomes the embedded file server and one entry of `files` per file.

use std::{
    fs,
    ops::Deref,
    path::{Path, PathBuf},
};

use ::inspect::Inspection;
use anyhow::Context as _;
use api::v1::ArtifactFacts;
use bytes::Bytes;
use model::{
    Code,
    app::{Component, FileMount, Source},
    id::{Digest, Name},
    problem::Problem,
    route::Route,
};

use super::{
    artifact::{Artifact, Artifacts},
    documents::Documents,
    files::{FileCollector, FileError, unreadable},
    site_directory, temporary_app,
};
use crate::failure::Failure;

/// `sample-apps/static`, built by `cargo xtask embed`.
const FILE_SERVER: &[u8] = include_bytes!("../../embedded/static.wasm");

/// The file server reads the site from here.
const MOUNT_PATH: &str = "/www";

/// The variable that names the page of a single-page app.
const FALLBACK: &str = "FALLBACK";

/// What a directory becomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SiteForm {
    /// One artifact.
    Packed,
    /// A guest with files, which nodes of every release can run.
    Guest,
}

/// The directory that is the source of `component`, if it is one.
pub fn directory_of(component: &Component, directory: &Path) -> Option<PathBuf> {
    let Source::File(from) = &component.source else { return None };
    Some(directory.join(from).components().collect::<PathBuf>()).filter(|path| path.is_dir())
}

/// Replaces a directory as the source of `component` by its artifacts.
///
/// # Errors
/// E0212 for a directory that cannot be served, E0213 for a page that would be served without its `auth`.
pub fn expand(
    component: &mut Component,
    name: &Name,
    directory: &Path,
    form: SiteForm,
    artifacts: &mut Artifacts,
) -> Result<(), Vec<Problem>> {
    let (Some(path), Source::File(from)) = (directory_of(component, directory), component.source.clone()) else { return Ok(()) };
    let refusal = |FileError { message, help }| {
        let problem =
            Problem::new(Code::E0212, format!("cannot serve the directory `{from}`, the source of component `{name}`: {message}"));
        vec![problem.at(format!("spec.components.{name}.source")).label("cannot be served").help(help)]
    };
    let server = ::inspect::inspect(FILE_SERVER).map_err(|error| vec![error.problem(name)])?;
    // Also after an error, which would otherwise be followed by one about a source that is no file.
    component.source = Source::Digest { digest: server.digest, from: from.clone() };
    let root = fs::canonicalize(directory).map_err(|error| refusal(unreadable(directory, &error)))?;
    let files = site_directory::list(&path, &root).map_err(refusal)?;
    if files.is_empty() {
        let help = "name the directory in which the site's index.html is";
        return Err(refusal(FileError { message: "it has no files".to_owned(), help }));
    }
    let has_file = |path: &str| files.iter().any(|(name, _)| path.strip_prefix('/') == Some(name));
    let leaks: Vec<Problem> = (0..component.routes.len()).filter_map(|index| open_alias(component, name, index, has_file)).collect();
    if !leaks.is_empty() {
        return Err(leaks);
    }
    // `files` below /www are a part of the site that only the guest sees.
    if form == SiteForm::Guest || !component.files.is_empty() {
        if let Some(leak) = guarded_substitute(component, name, has_file) {
            return Err(vec![leak]);
        }
        let mut reading = FileCollector::default();
        let mut each = files.into_iter();
        each.try_for_each(|(to, path)| reading.read_file(&path, format!("{MOUNT_PATH}/{to}"), &root)).map_err(|error| {
            refusal(FileError { help: "larger sites need every node upgraded, and a component without `files`", ..error })
        })?;
        artifacts.insert(server.digest, Artifact { path, facts: facts(&server), packed: Some(Bytes::from_static(FILE_SERVER)) });
        artifacts.extend(reading.artifacts.into_iter().map(|artifact| (artifact.facts.digest, artifact)));
        component.files.extend(reading.entries.into_iter().map(|(to, source)| FileMount { source, to }));
        return Ok(());
    }
    let files = site_directory::read(files).map_err(refusal)?;
    let packed = Bytes::from(site::pack(&files).map_err(|error| refusal(site_directory::too_much(&error)))?);
    let facts = facts(&Inspection::of_site(packed.len() as u64, Digest::of(&packed), site::has_index(&packed)));
    component.source = Source::Digest { digest: facts.digest, from };
    artifacts.insert(facts.digest, Artifact { path, facts, packed: Some(packed) });
    Ok(())
}

/// A page has two paths, with and without `.html`. Refuses the route `index` if it has `auth` for only one of them: a gateway
/// of release 0.3 would serve the other path to anybody.
fn open_alias(component: &Component, name: &Name, index: usize, has_file: impl Fn(&str) -> bool) -> Option<Problem> {
    let route = Some(&component.routes[index]).filter(|route| route.auth.is_some())?;
    let alias = match route.path.strip_suffix(".html") {
        Some(stem) => stem.strip_suffix("/index").map_or_else(|| stem.to_owned(), |directory| format!("{directory}/")),
        None => Some(format!("{}.html", route.path.trim_end_matches('/'))).filter(|page| has_file(page))?,
    };
    let probe = Route { path: alias, exact: true, ..route.clone() };
    model::route_overlap::answering(component.routes.iter(), &probe)?.is_open().then(|| {
        let message =
            format!("the page `{}` of component `{name}` needs `auth`, and would be served without it as `{}`", route.path, probe.path);
        let help = format!("add a route with the same `auth` for   path: {}", probe.path);
        Problem::new(Code::E0213, message).at(format!("spec.components.{name}.routes[{index}]")).help(help)
    })
}

/// The file server in Wasm cannot withhold a page. Refuses a guarded page that would answer for the missing files of a wider open route.
fn guarded_substitute(component: &Component, name: &Name, has_file: impl Fn(&str) -> bool) -> Option<Problem> {
    let pages = site::Substitute::ALL.map(|page| page.path(component.env.get(FALLBACK).map(String::as_str)));
    let is_leaked = |page: &&String| {
        component.routes.iter().filter(|open| open.is_open()).any(|open| {
            let probe = Route { path: (*page).clone(), exact: true, ..open.clone() };
            model::route_overlap::answering(component.routes.iter(), &probe)
                .is_some_and(|guard| guard.auth.is_some() && !guard.covers(open))
        })
    };
    let page = pages.iter().filter(|page| has_file(page)).find(is_leaked)?;
    let message =
        format!("the page `{page}` of component `{name}` needs `auth`, and would be served without it in place of a missing file");
    let help = "move the `files` of the component into its directory, or give the page a route without `auth`";
    Some(Problem::new(Code::E0213, message).at(format!("spec.components.{name}.routes")).help(help))
}

/// The warning about a `FALLBACK` that names no file of the site `component`.
pub fn missing_fallback(component: &Component, name: &Name, artifacts: &Artifacts) -> Option<Problem> {
    let named = component.env.get(FALLBACK)?;
    let site = opened(component, artifacts)?;
    let problem = || Problem::new(Code::E0213, format!("`{FALLBACK}` of component `{name}` is `{named}`, and its site has no such file"));
    let help = "name the page of the app, such as index.html: until then its deep links answer 404";
    (!site.has_file(&site::Server::fallback_path(Some(named))))
        .then(|| problem().at(format!("spec.components.{name}.env.{FALLBACK}")).help(help))
}

/// The warnings about files of the site `component` with which other hosts are configured.
pub fn foreign_settings(component: &Component, name: &Name, artifacts: &Artifacts) -> Vec<Problem> {
    let Some(site) = opened(component, artifacts) else { return Vec::new() };
    let warning = |(file, fields)| {
        let problem =
            Problem::new(Code::E0213, format!("`{file}` in the site of component `{name}` has no effect, and is served as a file"));
        problem.at(format!("spec.components.{name}.source")).help(format!("remove it, and write {fields}"))
    };
    let known = [("_redirects", "`redirect` in routes, or `FALLBACK` in `env`"), ("_headers", "`responseHeaders` in routes")];
    known.into_iter().filter(|(file, _)| site.has_file(file)).map(warning).collect()
}

fn opened(component: &Component, artifacts: &Artifacts) -> Option<site::Site> {
    site::Site::open(artifacts.get(&component.source.digest()?)?.packed.clone()?).ok()
}

/// The app of `shoal dev DIR`, which needs no manifest.
pub fn documents(site: &Path, namespace: Option<&Name>) -> Result<Documents, Failure> {
    let real = fs::canonicalize(site).with_context(|| format!("looking for {}", site.display()))?;
    let file = Path::new(".").join(real.file_name().unwrap_or_default());
    let text = temporary_app::manifest(&temporary_app::name_for_file(&file), &file);
    let mut documents = Documents::from_text(text, format!("(the app of {})", site.display()), namespace)?;
    // Only files below this directory can be uploaded.
    let above = real.parent().unwrap_or(&real);
    documents.apps.iter_mut().for_each(|loaded| above.clone_into(&mut loaded.directory));
    Ok(documents)
}

pub struct ReadableFile {
    path: PathBuf,
    /// Keeps a temporary file.
    _file: Option<Box<dyn Send + Sync>>,
}

impl Deref for ReadableFile {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

/// The file to upload for `artifact`. What has no file is written to a temporary one.
pub fn readable(artifact: &Artifact) -> Result<ReadableFile, Failure> {
    let Some(packed) = &artifact.packed else { return Ok(ReadableFile { path: artifact.path.clone(), _file: None }) };
    Ok(temporary_file(packed).with_context(|| format!("holding {} for its upload", artifact.path.display()))?)
}

/// In memory, as a container may have no writable directory.
#[cfg(target_os = "linux")]
fn temporary_file(bytes: &[u8]) -> std::io::Result<ReadableFile> {
    let mut file = fs::File::from(rustix::fs::memfd_create("artifact", rustix::fs::MemfdFlags::CLOEXEC)?);
    std::io::Write::write_all(&mut file, bytes)?;
    Ok(ReadableFile { path: format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&file)).into(), _file: Some(Box::new(file)) })
}

#[cfg(not(target_os = "linux"))]
fn temporary_file(bytes: &[u8]) -> std::io::Result<ReadableFile> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, bytes)?;
    Ok(ReadableFile { path: file.path().to_owned(), _file: Some(Box::new(file)) })
}

/// The artifact that the directory `site` stands for in a plan: the file server if that has `digest`, or its files as they are now.
pub fn repack(site: &Path, digest: Digest) -> Option<Bytes> {
    if Digest::of(FILE_SERVER) == digest {
        return Some(Bytes::from_static(FILE_SERVER));
    }
    // The plan has checked where links lead, and the digest shows any change.
    let files = site_directory::list(site, Path::new("/")).and_then(site_directory::read).ok()?;
    site::pack(&files).ok().map(Bytes::from)
}

/// What a plan needs to know of an artifact.
pub(super) fn facts(inspection: &Inspection) -> ArtifactFacts {
    ArtifactFacts {
        digest: inspection.digest,
        size: inspection.size,
        language: inspection.language.clone(),
        imports: inspection.imports.iter().map(ToString::to_string).collect(),
        exports: inspection.exports.iter().map(ToString::to_string).collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use model::manifest::{Document, parse};

    use super::*;

    fn component(source: &str) -> (Name, Component) {
        let text = temporary_app::manifest(&"a".parse().expect("a name"), Path::new(source));
        let mut documents = parse(&text, "app.yaml", &BTreeMap::new()).expect("a valid manifest");
        let Some(Document::App(app)) = documents.pop() else { panic!("an app was read") };
        app.spec.components.into_iter().next().expect("one component")
    }

    fn tree(files: &[&str]) -> tempfile::TempDir {
        let root = tempfile::tempdir().expect("a temporary directory");
        for file in files {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().expect("a file is in a directory")).expect("created");
            fs::write(path, file).expect("written");
        }
        root
    }

    #[test]
    fn refuses_auth_for_only_one_path_of_a_page() {
        let root = tree(&["site/index.html", "site/admin.html", "site/team/index.html"]);
        for (guarded, expected) in [
            (&["/admin"][..], Some("as `/admin.html`")),
            (&["/admin.html"], Some("as `/admin`")),
            (&["/team/index.html"], Some("as `/team/`")),
            (&["/admin", "/admin.html"], None),
            (&["/team"], None),
        ] {
            let (name, mut component) = component("./site");
            let auth = serde_json::from_str(r#"{"apiKeys": {"secret": "keys"}}"#).expect("an auth");
            let like = Route { auth, ..component.routes[0].clone() };
            component.routes.extend(guarded.iter().map(|path| Route { path: (*path).to_owned(), ..like.clone() }));
            let problems = expand(&mut component, &name, root.path(), SiteForm::Packed, &mut Artifacts::new()).err().unwrap_or_default();
            assert_eq!(problems.first().and_then(|problem| problem.message.split("without it ").nth(1)), expected, "{guarded:?}");
        }
    }

    #[test]
    fn refuses_a_guarded_fallback_that_the_file_server_would_serve_to_anybody() {
        let root = tree(&["site/index.html", "site/app/index.html"]);
        for (fallback, form, is_refused) in
            [("app/index.html", SiteForm::Guest, true), ("app/index.html", SiteForm::Packed, false), ("index.html", SiteForm::Guest, false)]
        {
            let (name, mut component) = component("./site");
            let auth = serde_json::from_str(r#"{"apiKeys": {"secret": "keys"}}"#).expect("an auth");
            component.routes.push(Route { path: "/app".to_owned(), auth, ..component.routes[0].clone() });
            component.env.insert(FALLBACK.to_owned(), fallback.to_owned());
            assert_eq!(expand(&mut component, &name, root.path(), form, &mut Artifacts::new()).is_err(), is_refused, "{fallback} {form:?}");
        }
    }

    #[test]
    fn serves_directory_with_file_server() {
        let root = tree(&["site/index.html", "site/css/main.css", "site/.env", "site/.git/config", "site/.well-known/security.txt"]);
        let (name, mut component) = component("./site");
        let mut artifacts = Artifacts::new();
        expand(&mut component, &name, root.path(), SiteForm::Guest, &mut artifacts).expect("it can be served");
        let files: Vec<&str> = component.files.iter().map(|file| file.to.as_str()).collect();
        assert_eq!(files, ["/www/.well-known/security.txt", "/www/css/main.css", "/www/index.html"]);
        assert_eq!(artifacts.len(), 4);
        let server = &artifacts[&component.source.digest().expect("resolved")];
        assert_eq!(fs::read(&*readable(server).expect("a file in memory")).expect("readable"), FILE_SERVER);
        let inspection = ::inspect::inspect(FILE_SERVER).expect("a component");
        assert!(
            ::inspect::host_interfaces::incompatibilities(&inspection, &component, &name).is_empty(),
            "a node offers all that it imports"
        );
    }

    #[test]
    fn packs_directory_with_its_links_and_without_hidden_files() {
        let root = tree(&["site/index.html", "site/1.4/index.html", "site/.env", "site/.well-known/security.txt"]);
        std::os::unix::fs::symlink("1.4", root.path().join("site/latest")).expect("linked");
        let (name, mut site) = component("./site");
        let mut artifacts = Artifacts::new();
        expand(&mut site, &name, root.path(), SiteForm::Packed, &mut artifacts).expect("it can be served");
        let packed = artifacts.values().next().and_then(|artifact| artifact.packed.clone()).expect("one artifact");
        assert!(site.files.is_empty() && ::inspect::inspect(&packed).is_ok_and(|facts| Some(facts.digest) == site.source.digest()));
        let opened = site::Site::open(packed).expect("a site");
        assert_eq!(["latest/index.html", ".well-known/security.txt", ".env"].map(|path| opened.has_file(path)), [true, true, false]);
        for (fallback, is_missing) in [("index.html", false), ("/index.html", false), ("app.html", true)] {
            site.env.insert(FALLBACK.to_owned(), fallback.to_owned());
            assert_eq!(missing_fallback(&site, &name, &artifacts).is_some(), is_missing, "{fallback}");
        }
        std::os::unix::fs::symlink("..", root.path().join("site/1.4/up")).expect("linked");
        let problems = expand(&mut component("./site").1, &name, root.path(), SiteForm::Packed, &mut artifacts).expect_err("a loop");
        assert!(problems[0].message.ends_with("up is a link to a directory above it"), "{problems:?}");
    }

    #[test]
    fn rejects_directory_that_cannot_be_served() {
        let root = tree(&["app/empty/.keep", "app/a.wasm", "outside"]);
        let app = root.path().join("app");
        std::os::unix::fs::symlink(root.path().join("outside"), app.join("empty/link")).expect("linked");
        let refusal = |source: &str| {
            let (name, mut component) = component(source);
            let mut artifacts = Artifacts::new();
            let problems = expand(&mut component, &name, &app, SiteForm::Packed, &mut artifacts).expect_err("refused");
            assert!(artifacts.is_empty() && problems[0].path == "spec.components.web.source", "{problems:?}");
            problems[0].message.clone()
        };
        assert!(refusal("./empty").contains("leads out of the manifest's directory"));
        fs::remove_file(app.join("empty/link")).expect("removed");
        assert!(refusal("./empty").ends_with("has no files"));
        assert!(refusal("..").contains("leads out of the manifest's directory"));
        let (name, mut component) = component("./a.wasm");
        assert!(
            expand(&mut component, &name, &app, SiteForm::Packed, &mut Artifacts::new()).is_ok()
                && component.source == Source::File("./a.wasm".into())
        );
    }

    #[test]
    fn makes_app_from_directory() {
        let root = tree(&["My Site/index.html"]);
        let documents = documents(&root.path().join("My Site"), None).expect("an app");
        assert_eq!(documents.apps[0].app.id().to_string(), "my-site");
        assert!(documents.apps[0].directory.join("My Site/index.html").is_file());
    }
}
