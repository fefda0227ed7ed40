//! A directory as the source of a component: packs it into one artifact, which nodes serve themselves.

use std::{
    collections::BTreeSet,
    fs,
    ops::Deref,
    path::{Path, PathBuf},
};

use ::inspect::{
    Inspection,
    sites::{FALLBACK, SiteIndex, WEB_ROOT},
};
use anyhow::Context as _;
use api::v1::ArtifactFacts;
use bytes::Bytes;
use model::{
    Code,
    app::{Component, Source},
    id::{Digest, Name},
    problem::Problem,
};

use super::{
    artifact::{AddedFiles, Artifact, Artifacts},
    documents::Documents,
    file_error::{FileError, unreadable},
    files, foreign_settings,
    private_files::PrivateFiles,
    site_directory, temporary_app,
};
use crate::failure::Failure;

/// The directory that is the source of `component`, if it is one.
pub fn directory_of(component: &Component, directory: &Path) -> Option<PathBuf> {
    let Source::File(from) = &component.source else { return None };
    Some(directory.join(from).components().collect::<PathBuf>()).filter(|path| path.is_dir())
}

/// Replaces a directory as the source of `component` by a site, which includes the local `files` below `/www`. Returns the paths of the
/// `private` files that it has left out.
///
/// # Errors
/// E0212 for a directory that cannot be served, E0213 for a setting without effect and for a page that would be served without its `auth`.
pub fn expand(
    component: &mut Component,
    name: &Name,
    directory: &Path,
    private: &PrivateFiles,
    artifacts: &mut Artifacts,
) -> Result<Vec<String>, Vec<Problem>> {
    let (Some(path), Source::File(from)) = (directory_of(component, directory), component.source.clone()) else { return Ok(Vec::new()) };
    let refusal = |FileError { message, help }| {
        let problem =
            Problem::new(Code::E0212, format!("cannot serve the directory `{from}`, the source of component `{name}`: {message}"));
        vec![problem.at(format!("spec.components.{name}.source")).label("cannot be served").help(help)]
    };
    // Also after an error, which would otherwise be followed by one about a source that is no file.
    component.source = Source::Digest { digest: Digest::of(&[]), from: from.clone() };
    let root = fs::canonicalize(directory).map_err(|error| refusal(unreadable(directory, &error)))?;
    let mut files = site_directory::list(&path, &root).map_err(refusal)?;
    let problems = settings_without_effect(component, name, &path, &files);
    let mut omitted = private.remove_from(&mut files);
    if files.is_empty() {
        let help = "name the directory that contains the site's index.html";
        return Err(refusal(FileError { message: "it has no files".to_owned(), help }));
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    let (mut added, of_directories) = take_local_files(component, name, directory)?;
    let mut of_directories = of_directories.into_iter().collect();
    omitted.extend(private.remove_from(&mut of_directories));
    added.extend(of_directories);
    omitted.retain(|path| !added.contains_key(path));
    let stored = component.files.iter().filter_map(|file| file.to.strip_prefix(WEB_ROOT));
    files.extend(added.clone());
    if let Some(taken) = first_conflict(files.iter().map(|(path, _)| path.as_str()).chain(stored)) {
        let message = format!("{WEB_ROOT}{taken} is both in the directory and in `files`");
        return Err(refusal(FileError { message, help: "give the entry of `files` another `to`" }));
    }
    let files = site_directory::read(files).map_err(refusal)?;
    let cache = registry::cache_directory().map(|cache| cache.join("sites"));
    let packed =
        Bytes::from(super::site_cache::pack(&files, &root, cache.as_deref()).map_err(|error| refusal(site_directory::too_much(&error)))?);
    let facts = facts(&Inspection::of_site(packed.len() as u64, Digest::of(&packed), site::has_index(&packed)));
    component.source = Source::Digest { digest: facts.digest, from };
    artifacts.insert(facts.digest, Artifact { path, facts, packed: Some(packed), added });
    missing_fallback(component, name, artifacts).map_or(Ok(omitted), |problem| Err(vec![problem]))
}

/// Returns the local `files`: those that an entry names, and those in the directories that entries name. Leaves only those in `component`
/// that the cluster stores already: the API does not return their content, so nodes add them to the site.
fn take_local_files(component: &mut Component, name: &Name, directory: &Path) -> Result<(AddedFiles, AddedFiles), Vec<Problem>> {
    let local = component.files.iter().filter(|file| file.source.digest().is_none());
    let named: BTreeSet<PathBuf> = local.map(|file| directory.join(file.source.written()).components().collect()).collect();
    let stored: BTreeSet<String> =
        component.files.iter().filter(|file| file.source.digest().is_some()).map(|file| file.to.clone()).collect();
    files::expand(component, name, directory, None, &mut Artifacts::new())?;
    let (mut added, mut of_directories) = (AddedFiles::new(), AddedFiles::new());
    for file in component.files.extract_if(.., |file| !stored.contains(&file.to)) {
        let (Some(path), Source::Digest { from, .. }) = (file.to.strip_prefix(WEB_ROOT), &file.source) else { continue };
        // Absolute, because a plan may be applied from another directory.
        let absolute = std::path::absolute(from).unwrap_or_else(|_| from.into());
        if named.contains(Path::new(from)) {
            added.insert(path.to_owned(), absolute);
        } else {
            of_directories.insert(path.to_owned(), absolute);
        }
    }
    Ok((added, of_directories))
}

/// A path that occurs twice, or is both a file and a directory.
fn first_conflict<'a>(mut paths: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut seen = BTreeSet::new();
    let repeated = paths.find(|path| !seen.insert(*path));
    let mut directories = seen.iter().copied().flat_map(|path: &'a str| path.match_indices('/').map(move |(end, _)| &path[..end]));
    repeated.or_else(|| directories.find(|directory| seen.contains(directory)))
}

/// What `component` and its directory `site`, which has `files`, ask for, and a site does not do.
fn settings_without_effect(component: &Component, name: &Name, site: &Path, files: &[(String, PathBuf)]) -> Vec<Problem> {
    let problem = |message: String, field: String, help: &str| {
        Problem::new(Code::E0213, message).at(format!("spec.components.{name}.{field}")).help(help)
    };
    let outside =
        component.files.iter().enumerate().filter(|(_, file)| !format!("{}/", file.to).starts_with(WEB_ROOT)).map(|(index, _)| {
            let message = format!("`files[{index}]` of component `{name}` has no effect outside /www, because the component is a site");
            problem(message, format!("files[{index}].to"), "remove it, or publish it with a `to` below /www")
        });
    // Gateways must know the fallback page to apply its `auth`, and they do not receive the secrets of components.
    let secret = component.secrets.contains_key(FALLBACK).then(|| {
        let message = format!("component `{name}` is a site, which does not support `{FALLBACK}` in `secrets`");
        problem(message, format!("secrets.{FALLBACK}"), "move it to `env`")
    });
    let foreign = foreign_settings::find(site, files).into_iter().map(|(file, fields)| {
        let message = format!("`{file}` in the site of component `{name}` has no effect, because it configures another web server");
        problem(message, "source".to_owned(), &format!("remove it, and write {fields}"))
    });
    outside.chain(secret).chain(foreign).collect()
}

/// The warnings about routes of the site `component` that do not get its fallback page.
pub fn withheld_fallback(component: &Component, name: &Name, artifacts: &Artifacts) -> Vec<Problem> {
    opened(component, artifacts).map(|site| site.withheld_fallback_warnings(name)).unwrap_or_default()
}

/// A `FALLBACK` that names no file of the site `component`.
fn missing_fallback(component: &Component, name: &Name, artifacts: &Artifacts) -> Option<Problem> {
    let named = component.env.get(FALLBACK)?;
    let site = opened(component, artifacts)?;
    let problem = || Problem::new(Code::E0213, format!("`{FALLBACK}` of component `{name}` is `{named}`, and its site has no such file"));
    let help = "name the app's entry page, such as index.html";
    (!site.has_file(&site::Server::fallback_path(Some(named))))
        .then(|| problem().at(format!("spec.components.{name}.env.{FALLBACK}")).help(help))
}

fn opened<'a>(component: &'a Component, artifacts: &Artifacts) -> Option<SiteIndex<'a>> {
    let packed = artifacts.get(&component.source.digest()?)?.packed.clone()?;
    Some(SiteIndex::new(component, site::Site::open(packed).ok()?))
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

/// Packs the directory `site` of a plan and the `added` files as they are now.
pub fn repack(site: &Path, private: &PrivateFiles, added: AddedFiles) -> Option<Bytes> {
    // The plan has checked where links lead, and the digest shows any change.
    let mut files = site_directory::list(site, Path::new("/")).ok()?;
    private.remove_from(&mut files);
    files.extend(added);
    site::pack(&site_directory::read(files).ok()?).ok().map(Bytes::from)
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
    use model::routing::route::Route;

    use std::collections::BTreeMap;

    use model::{
        app::FileMount,
        manifest::{Document, parse},
    };

    use super::*;

    fn component(source: &str) -> (Name, Component) {
        let text = temporary_app::manifest(&"a".parse().expect("a name"), Path::new(source));
        let mut documents = parse(&text, "app.yaml", &BTreeMap::new()).expect("a valid manifest");
        let Some(Document::App(app)) = documents.pop() else { panic!("an app was read") };
        app.spec.components.into_iter().next().expect("one component")
    }

    fn expand(component: &mut Component, name: &Name, directory: &Path, artifacts: &mut Artifacts) -> Result<Vec<String>, Vec<Problem>> {
        super::expand(component, name, directory, &PrivateFiles::default(), artifacts)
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
    fn warns_of_routes_that_do_not_get_a_guarded_fallback() {
        let root = tree(&["site/index.html", "site/app/index.html"]);
        for (fallback, routes, expected) in [
            ("app/index.html", &[("/", ""), ("/app", "staff")][..], &[0][..]),
            ("index.html", &[("/", ""), ("/app", "staff")], &[]),
            ("index.html", &[("/", "staff"), ("/app", "root"), ("/reports", "root")], &[1]),
            ("index.html", &[("/", "staff"), ("/app", "root"), ("/index.html", "")], &[]),
            ("index.html", &[("/", "staff"), ("/app", "staff")], &[]),
            ("index.html", &[("/", "staff"), ("/app", ""), ("/login", "")], &[]),
        ] {
            let (name, mut component) = component("./site");
            let template = component.routes.remove(0);
            for (path, secret) in routes {
                let auth = (!secret.is_empty())
                    .then(|| serde_json::from_value(serde_json::json!({"apiKeys": {"secret": secret}})).expect("an auth"));
                component.routes.push(Route { path: (*path).to_owned(), auth: auth.unwrap_or_default(), ..template.clone() });
            }
            component.env.insert(FALLBACK.to_owned(), fallback.to_owned());
            let mut artifacts = Artifacts::new();
            expand(&mut component, &name, root.path(), &mut artifacts).expect("it can be served");
            let warned: Vec<String> = withheld_fallback(&component, &name, &artifacts).into_iter().map(|warning| warning.path).collect();
            let expected: Vec<String> = expected.iter().map(|index| format!("spec.components.web.routes[{index}]")).collect();
            assert_eq!(warned, expected, "{fallback} {routes:?}");
        }
    }

    fn mount(from: &str, to: &str) -> FileMount {
        FileMount { source: Source::File(from.to_owned()), to: to.to_owned() }
    }

    #[test]
    fn packs_only_the_local_files_below_the_web_root() {
        let root = tree(&["site/index.html", "site/.env", "site/.git/config", "css/main.css", "css/tls.key", "a.txt"]);
        let (name, mut component) = component("./site");
        let stored =
            FileMount { source: Source::Digest { digest: Digest::of(b"stored"), from: String::new() }, to: "/www/b.txt".to_owned() };
        component.files = vec![mount("css", "/www/css"), mount("a.txt", "/www/"), stored.clone()];
        let mut artifacts = Artifacts::new();
        assert_eq!(expand(&mut component, &name, root.path(), &mut artifacts).expect("it can be served"), ["css/tls.key"]);
        assert_eq!(component.files, [stored]);
        assert_eq!(artifacts.len(), 1);
        let files = [("index.html", "site/index.html"), ("css/main.css", "css/main.css"), ("a.txt", "a.txt")];
        let expected = site::pack(&files.map(|(path, content)| (path.to_owned(), content.as_bytes().to_vec()))).expect("a site");
        let artifact = &artifacts[&component.source.digest().expect("resolved")];
        assert_eq!(fs::read(&*readable(artifact).expect("a file in memory")).expect("readable"), expected);
        let inspection = ::inspect::inspect(&expected).expect("a site");
        assert!(::inspect::host_interfaces::incompatibilities(&inspection, &component, &name).is_empty());
    }

    #[test]
    fn rejects_conflicting_files_and_a_secret_fallback() {
        let root = tree(&["site/css/main.css", "a.txt"]);
        for (to, secret, expected) in [
            ("/www/css/main.css", "KEY", "/www/css/main.css is both"),
            ("/www/css", "KEY", "/www/css is both"),
            ("/www/css/main.css/a", "KEY", "/www/css/main.css is both"),
            ("/www-private", "KEY", "has no effect outside /www"),
            ("/www/a.txt", FALLBACK, "`FALLBACK` in `secrets`"),
        ] {
            let (name, mut component) = component("./site");
            component.files.push(mount("a.txt", to));
            component.secrets.insert(secret.to_owned(), serde_json::from_str(r#"{"secret": "a", "key": "b"}"#).expect("a reference"));
            let problems = expand(&mut component, &name, root.path(), &mut Artifacts::new()).expect_err("refused");
            assert!(problems[0].message.contains(expected), "{problems:?}");
        }
    }

    #[test]
    fn packs_directory_with_its_links_and_without_hidden_files() {
        let root = tree(&["site/index.html", "site/1.4/index.html", "site/.env", "site/.well-known/security.txt"]);
        std::os::unix::fs::symlink("1.4", root.path().join("site/latest")).expect("linked");
        let (name, mut site) = component("./site");
        let mut artifacts = Artifacts::new();
        expand(&mut site, &name, root.path(), &mut artifacts).expect("it can be served");
        let packed = artifacts.values().next().and_then(|artifact| artifact.packed.clone()).expect("one artifact");
        assert!(site.files.is_empty() && ::inspect::inspect(&packed).is_ok_and(|facts| Some(facts.digest) == site.source.digest()));
        let opened = site::Site::open(packed).expect("a site");
        assert_eq!(["latest/index.html", ".well-known/security.txt", ".env"].map(|path| opened.has_file(path)), [true, true, false]);
        for (fallback, is_missing) in [("index.html", false), ("/index.html", false), ("app.html", true)] {
            site.env.insert(FALLBACK.to_owned(), fallback.to_owned());
            assert_eq!(missing_fallback(&site, &name, &artifacts).is_some(), is_missing, "{fallback}");
        }
        std::os::unix::fs::symlink("..", root.path().join("site/1.4/up")).expect("linked");
        let problems = expand(&mut component("./site").1, &name, root.path(), &mut artifacts).expect_err("a loop");
        assert!(problems[0].message.ends_with("up is a link to a parent directory"), "{problems:?}");
    }

    #[test]
    fn rejects_directory_that_cannot_be_served() {
        let root = tree(&["app/empty/.keep", "app/a.wasm", "outside"]);
        let app = root.path().join("app");
        std::os::unix::fs::symlink(root.path().join("outside"), app.join("empty/link")).expect("linked");
        let refusal = |source: &str| {
            let (name, mut component) = component(source);
            let mut artifacts = Artifacts::new();
            let problems = expand(&mut component, &name, &app, &mut artifacts).expect_err("refused");
            assert!(artifacts.is_empty() && problems[0].path == "spec.components.web.source", "{problems:?}");
            problems[0].message.clone()
        };
        assert!(refusal("./empty").contains("is outside the manifest's directory"));
        fs::remove_file(app.join("empty/link")).expect("removed");
        assert!(refusal("./empty").ends_with("has no files"));
        assert!(refusal("..").contains("is outside the manifest's directory"));
        let (name, mut component) = component("./a.wasm");
        assert!(expand(&mut component, &name, &app, &mut Artifacts::new()).is_ok() && component.source == Source::File("./a.wasm".into()));
    }

    #[test]
    fn makes_app_from_directory() {
        let root = tree(&["My Site/index.html"]);
        let documents = documents(&root.path().join("My Site"), None).expect("an app");
        assert_eq!(documents.apps[0].app.id().to_string(), "my-site");
        assert!(documents.apps[0].directory.join("My Site/index.html").is_file());
    }
}
