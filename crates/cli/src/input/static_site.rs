//! A directory as the source of a component: replaces it by the embedded file server and one entry of `files` per file.

use std::{
    fs,
    io::Write as _,
    ops::Deref,
    os::fd::{AsRawFd as _, OwnedFd},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use api::v1::ArtifactFacts;
use model::{
    Code,
    app::{Component, FileMount, Source},
    id::{Digest, Name},
    problem::Problem,
};

use super::{
    artifact::{Artifact, Artifacts},
    documents::Documents,
    files::{FileCollector, FileError, unreadable},
    temporary_app,
};
use crate::failure::Failure;

/// `sample-apps/static`, built by `cargo xtask embed`.
const FILE_SERVER: &[u8] = include_bytes!("../../embedded/static.wasm");

/// The file server reads the site from here.
const MOUNT_PATH: &str = "/www";

/// The only hidden directory that web sites publish (RFC 8615).
const WELL_KNOWN: &str = ".well-known";

/// Replaces a directory as the source of `component` by the file server, and adds its files.
///
/// # Errors
/// E0212 for a directory that cannot be served.
pub fn expand(component: &mut Component, name: &Name, directory: &Path, artifacts: &mut Artifacts) -> Result<(), Vec<Problem>> {
    let Source::File(from) = &component.source else { return Ok(()) };
    let path: PathBuf = directory.join(from).components().collect();
    if !path.is_dir() {
        return Ok(());
    }
    let from = from.clone();
    let refusal = |FileError { message, help }| {
        let problem =
            Problem::new(Code::E0212, format!("cannot serve the directory `{from}`, the source of component `{name}`: {message}"));
        vec![problem.at(format!("spec.components.{name}.source")).label("cannot be served").help(help)]
    };
    let facts = facts(name)?;
    component.source = Source::Digest { digest: facts.digest, from: from.clone() };
    let mut reading = FileCollector::default();
    read(&mut reading, directory, &path).map_err(refusal)?;
    if reading.entries.is_empty() {
        return Err(refusal(FileError {
            message: "it has no files".to_owned(),
            help: "name the directory in which the site's index.html is",
        }));
    }
    artifacts.insert(facts.digest, Artifact { path, facts });
    artifacts.extend(reading.artifacts.into_iter().map(|artifact| (artifact.facts.digest, artifact)));
    component.files.extend(reading.entries.into_iter().map(|(to, source)| FileMount { source, to }));
    Ok(())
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
    /// Keeps a memory file open.
    _file: Option<OwnedFd>,
}

impl Deref for ReadableFile {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

/// The file to upload for `artifact`. The embedded file server is written to a memory file.
pub fn readable(artifact: &Artifact) -> Result<ReadableFile, Failure> {
    if !artifact.path.is_dir() {
        return Ok(ReadableFile { path: artifact.path.clone(), _file: None });
    }
    let write = || {
        let file = rustix::fs::memfd_create("static.wasm", rustix::fs::MemfdFlags::CLOEXEC)?;
        let mut file = fs::File::from(file);
        file.write_all(FILE_SERVER)?;
        std::io::Result::Ok(OwnedFd::from(file))
    };
    let file = write().context("writing the file server to memory")?;
    Ok(ReadableFile { path: format!("/proc/self/fd/{}", file.as_raw_fd()).into(), _file: Some(file) })
}

fn facts(name: &Name) -> Result<ArtifactFacts, Vec<Problem>> {
    let inspection = ::inspect::inspect(FILE_SERVER).map_err(|error| vec![error.problem(name)])?;
    Ok(ArtifactFacts {
        digest: Digest::of(FILE_SERVER),
        size: inspection.size,
        language: inspection.language.clone(),
        imports: inspection.imports.iter().map(ToString::to_string).collect(),
        exports: inspection.exports.iter().map(ToString::to_string).collect(),
    })
}

/// Reads every file of `site` except hidden ones: `.git` and `.env` must not be published.
fn read(reading: &mut FileCollector, directory: &Path, site: &Path) -> Result<(), FileError> {
    let root = fs::canonicalize(directory).map_err(|error| unreadable(directory, &error))?;
    let mut open = vec![(site.to_owned(), MOUNT_PATH.to_owned())];
    while let Some((path, to)) = open.pop() {
        for entry in fs::read_dir(&path).map_err(|error| unreadable(&path, &error))? {
            let entry = entry.map_err(|error| unreadable(&path, &error))?;
            let path = entry.path();
            let Ok(name) = entry.file_name().into_string() else {
                return Err(FileError {
                    message: format!("{} has a name that is not UTF-8", path.display()),
                    help: "give it another name",
                });
            };
            if name.starts_with('.') && name != WELL_KNOWN {
                continue;
            }
            let to = format!("{to}/{name}");
            if entry.file_type().map_err(|error| unreadable(&path, &error))?.is_dir() {
                open.push((path, to));
            } else {
                reading.read_file(&path, to, &root)?;
            }
        }
    }
    Ok(())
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
    fn serves_directory_with_file_server() {
        let root = tree(&["site/index.html", "site/css/main.css", "site/.env", "site/.git/config", "site/.well-known/security.txt"]);
        let (name, mut component) = component("./site");
        let mut artifacts = Artifacts::new();
        expand(&mut component, &name, root.path(), &mut artifacts).expect("it can be served");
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
        assert!(refusal("./empty").contains("leads out of the manifest's directory"));
        fs::remove_file(app.join("empty/link")).expect("removed");
        assert!(refusal("./empty").ends_with("has no files"));
        assert!(refusal("..").contains("leads out of the manifest's directory"));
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
