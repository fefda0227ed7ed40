//! `files` of a component: expands directories to one entry per file, reads and hashes them. Never follows a link out
//! of the manifest's directory, so that a foreign manifest cannot upload the user's files.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use api::v1::ArtifactFacts;
use model::{
    Code,
    app::{Component, FileMount, Source},
    id::{Digest, Name},
    limits::{FILE_BYTES_MAX, FILES_BYTES_MAX, FILES_PER_COMPONENT_MAX},
    problem::Problem,
};

use super::{
    artifact::{Artifact, Artifacts},
    build_outputs::Outputs,
    build_record,
    file_error::{FileError, unreadable},
    private_files::PrivateFiles,
    project_files::{self, ProjectFiles},
};
use crate::output::views::bytes;

/// Deeper directories are a mistake or a mount loop.
const DEPTH_MAX: usize = 32;

/// The contents of the entry for an empty directory. A saved plan needs a path for them.
const EMPTY_FILE: &str = "/dev/null";

/// Many programs stop if they cannot load this file, although they take its variables from the environment too. They get an empty file.
const ENV_FILE: &str = ".env";

/// Replaces the local files and directories of `component` by one entry per file, and adds the contents to `artifacts`. With
/// `private`, `from: .` stands for the [`project_files`], and the result names what they leave out.
///
/// # Errors
/// E0212 for each entry that cannot be used.
pub fn expand(
    component: &mut Component,
    name: &Name,
    directory: &Path,
    private: Option<&PrivateFiles>,
    artifacts: &mut Artifacts,
) -> Result<Vec<String>, Vec<Problem>> {
    if component.files.iter().all(|file| file.source.digest().is_some()) {
        return Ok(Vec::new());
    }
    let problem_at = |index: usize, message: String, help: &str| {
        let problem = Problem::new(Code::E0212, format!("`files[{index}]` of component `{name}`: {message}"));
        problem.at(format!("spec.components.{name}.files[{index}].from")).label("cannot be used").help(help)
    };
    let mut reading = FileCollector::default();
    let mut problems = Vec::new();
    let private = private.filter(|_| project_files::is_used_by(component));
    let project_of = |source: &Source| private.filter(|_| source.digest().is_none() && project_files::is_project(source.written()));
    let mut entries: Vec<_> = component.files.iter().enumerate().collect();
    // The other entries take precedence over the project.
    entries.sort_by_key(|(_, file)| project_of(&file.source).is_some());
    for (index, FileMount { source, to }) in entries {
        let read = match source {
            Source::Digest { .. } => reading.insert(to.clone(), source.clone()),
            _ if let Some(private) = project_of(source) => {
                let outputs = Outputs::of(component, directory, build_record::directory().as_deref());
                ProjectFiles::list(directory, &outputs, private).and_then(|project| reading.read_project(project, to, directory))
            }
            _ => reading.read_entry(source.written(), to, directory, component.spin.is_some()),
        };
        if let Err(FileError { message, help }) = read {
            problems.push(problem_at(index, message, help));
            if reading.is_full() {
                break;
            }
        }
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    component.files = reading.entries.into_iter().map(|(to, source)| FileMount { source, to }).collect();
    artifacts.extend(reading.artifacts.into_iter().map(|artifact| (artifact.facts.digest, artifact)));
    Ok(reading.omitted)
}

/// Reads the text file `from` in `directory`, of at most `bytes_max` bytes.
///
/// # Errors
/// The message and how to fix it.
pub fn read_text(from: &str, directory: &Path, bytes_max: usize) -> Result<String, (String, &'static str)> {
    let path: PathBuf = directory.join(from).components().collect();
    let read = || {
        let root = fs::canonicalize(directory).map_err(|error| unreadable(directory, &error))?;
        check_inside(&path, &root)?;
        let metadata = fs::metadata(&path).map_err(|error| unreadable(&path, &error))?;
        if !metadata.is_file() {
            return Err(file_error(&path, "is not a file".to_owned()));
        }
        if metadata.len() > bytes_max as u64 {
            return Err(file_error(&path, format!("has {}; the limit for a value is {}", bytes(metadata.len()), bytes(bytes_max as u64))));
        }
        let bytes = fs::read(&path).map_err(|error| unreadable(&path, &error))?;
        model::syntax::text::decode(bytes)
            .map_err(|error| FileError { message: format!("{}: {error}", path.display()), help: "save it as UTF-8" })
    };
    read().map_err(|FileError { message, help }| (message, help))
}

/// The files of one component that were read so far.
#[derive(Default)]
struct FileCollector {
    /// By the path in the guest.
    entries: BTreeMap<String, Source>,
    artifacts: Vec<Artifact>,
    total: u64,
    /// The paths of the project that the user may miss.
    omitted: Vec<String>,
}

impl FileCollector {
    fn is_full(&self) -> bool {
        self.total > FILES_BYTES_MAX.0 || self.entries.len() > FILES_PER_COMPONENT_MAX
    }

    /// Reads the file or directory `from`, which the guest sees at `to`.
    fn read_entry(&mut self, from: &str, to: &str, directory: &Path, is_of_spin: bool) -> Result<(), FileError> {
        let path: PathBuf = directory.join(from).components().collect();
        let metadata = fs::metadata(&path).map_err(|error| unreadable(&path, &error))?;
        let root = fs::canonicalize(directory).map_err(|error| unreadable(directory, &error))?;
        let root = shared_root(&root, from).filter(|_| is_of_spin).unwrap_or(root);
        if metadata.is_dir() {
            check_inside(&path, &root)?;
            return self.read_directory(&path, to.trim_end_matches('/'), &root, 0);
        }
        match path.file_name().and_then(|file| file.to_str()) {
            Some(file) if to.ends_with('/') => self.read_file(&path, format!("{to}{file}"), &root),
            _ => self.read_file(&path, to.to_owned(), &root),
        }
    }

    /// Adds what no earlier entry has taken.
    fn read_project(&mut self, mut project: ProjectFiles, to: &str, directory: &Path) -> Result<(), FileError> {
        let root = fs::canonicalize(directory).map_err(|error| unreadable(directory, &error))?;
        let in_guest = |name: &String| format!("{}/{name}", to.trim_end_matches('/'));
        let is_free = |name: &String| !self.entries.contains_key(&in_guest(name)) && self.conflict(&in_guest(name)).is_none();
        project.files.retain(|(name, _)| is_free(name));
        project.empty_directories.retain(is_free);
        let settings = Some(ENV_FILE.to_owned()).filter(|name| root.join(name).is_file() && is_free(name));
        let omitted: Vec<_> =
            project.private.iter().chain(&project.ignored).chain(&project.unusable).filter(|name| is_free(name)).cloned().collect();
        self.omitted.extend(omitted);
        project.check_size()?;
        project.files.iter().try_for_each(|(name, path)| self.read_file(path, in_guest(name), &root))?;
        let marks = project.empty_directories.iter().map(|name| in_guest(name) + FileMount::EMPTY_DIRECTORY);
        marks.chain(settings.iter().map(in_guest)).try_for_each(|to| self.add(Path::new(EMPTY_FILE), &[], to))
    }

    fn read_directory(&mut self, path: &Path, to: &str, root: &Path, depth: usize) -> Result<(), FileError> {
        if depth > DEPTH_MAX {
            return Err(file_error(path, format!("is nested deeper than {DEPTH_MAX} directories")));
        }
        let listed = fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut entries = listed.map_err(|error| unreadable(path, &error))?;
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let path = entry.path();
            let name = entry.file_name().into_string().map_err(|_| file_error(&path, "has a name that is not UTF-8".to_owned()))?;
            let kind = entry.file_type().map_err(|error| unreadable(&path, &error))?;
            let to = format!("{to}/{name}");
            if kind.is_dir() {
                self.read_directory(&path, &to, root, depth + 1)?;
            } else {
                self.read_file(&path, to, root)?;
            }
        }
        Ok(())
    }

    fn read_file(&mut self, path: &Path, to: String, root: &Path) -> Result<(), FileError> {
        check_inside(path, root)?;
        let metadata = fs::metadata(path).map_err(|error| unreadable(path, &error))?;
        if !metadata.is_file() {
            // A linked directory could be a loop.
            let what = if metadata.is_dir() { "is a link to a directory" } else { "is neither a file nor a directory" };
            return Err(file_error(path, what.to_owned()));
        }
        if metadata.len() > FILE_BYTES_MAX.0 {
            return Err(file_error(path, format!("has {}; the limit for a file is {FILE_BYTES_MAX}", bytes(metadata.len()))));
        }
        self.total += metadata.len();
        if self.total > FILES_BYTES_MAX.0 {
            return Err(file_error(path, format!("exceeds the limit of {FILES_BYTES_MAX} for all files of a component")));
        }
        self.add(path, &fs::read(path).map_err(|error| unreadable(path, &error))?, to)
    }

    fn add(&mut self, path: &Path, content: &[u8], to: String) -> Result<(), FileError> {
        let digest = Digest::of(content);
        let facts = ArtifactFacts { digest, size: content.len() as u64, language: None, imports: Vec::new(), exports: Vec::new() };
        self.insert(to, Source::Digest { digest, from: path.display().to_string() })?;
        self.artifacts.push(Artifact { path: path.to_owned(), facts, packed: None, added: BTreeMap::new() });
        Ok(())
    }

    /// A file below `to`, or in place of one of its directories.
    fn conflict(&self, to: &str) -> Option<&String> {
        let below = format!("{to}/");
        let inside = self.entries.range(below.clone()..).next().map(|(path, _)| path).filter(|path| path.starts_with(&below));
        let around = to.match_indices('/').skip(1).find_map(|(end, _)| self.entries.get_key_value(&to[..end])).map(|(path, _)| path);
        inside.or(around)
    }

    fn insert(&mut self, to: String, source: Source) -> Result<(), FileError> {
        if let Some(other) = self.conflict(&to) {
            return Err(FileError { message: format!("{to} and {other} cannot both be files"), help: "give one of them another `to`" });
        }
        if self.entries.insert(to.clone(), source).is_some() {
            return Err(FileError { message: format!("{to} is taken by another entry"), help: "give one of them another `to`" });
        }
        if self.entries.len() > FILES_PER_COMPONENT_MAX {
            let message = format!("a component may have {FILES_PER_COMPONENT_MAX} files");
            return Err(FileError { message, help: "name a smaller directory, or build them into the component" });
        }
        Ok(())
    }
}

/// Checks that `path` is below `root` after its links are resolved.
pub(super) fn check_inside(path: &Path, root: &Path) -> Result<(), FileError> {
    let real = fs::canonicalize(path).map_err(|error| unreadable(path, &error))?;
    if real.starts_with(root) {
        return Ok(());
    }
    let message = format!("{} is outside the manifest's directory", path.display());
    Err(FileError { message, help: "copy it next to the manifest: an apply uploads only files from there" })
}

/// Spin apps share files with their neighbors. So `from` may lead up within the Git repository of `directory`, to nothing hidden.
fn shared_root(directory: &Path, from: &str) -> Option<PathBuf> {
    let repository = directory.ancestors().find(|above| above.join(".git").exists()).filter(|_| from.starts_with("../"))?;
    let real = fs::canonicalize(directory.join(from)).ok().filter(|real| real != repository)?;
    let is_visible =
        real.strip_prefix(repository).ok()?.iter().all(|name| name == ".well-known" || !name.as_encoded_bytes().starts_with(b"."));
    is_visible.then_some(real)
}

fn file_error(path: &Path, what: String) -> FileError {
    FileError { message: format!("{} {what}", path.display()), help: "leave it out; for `from: .`, list it in .dockerignore" }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use expect_test::{Expect, expect};
    use model::manifest::{Document, parse};

    use super::*;

    /// Expands `files` in a directory with test files.
    #[track_caller]
    fn check(files: &str, expected: Expect) {
        let place = tempfile::tempdir().expect("a temporary directory");
        let root = place.path().join("app");
        let write = |path: &str, text: &[u8]| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().expect("a file is in a directory")).expect("created");
            fs::write(path, text).expect("written");
        };
        write("a.conf", b"a");
        write(".env", b"KEY=secret");
        write("site/index.html", b"html");
        write("site/css/main.css", b"css");
        write("big/large", &vec![0; usize::try_from(FILE_BYTES_MAX.0).expect("small") + 1]);
        write("links/own", b"own");
        fs::write(place.path().join("outside"), b"secret").expect("written");
        symlink(root.join("a.conf"), root.join("links/inside")).expect("linked");
        symlink(place.path().join("outside"), root.join("out")).expect("linked");
        fs::create_dir(root.join("circle")).expect("created");
        symlink(root.join("circle"), root.join("circle/again")).expect("linked");
        let text = format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: a}}\nspec: {{components: {{web: {{source: ./a.wasm, files: {files}}}}}}}\n"
        );
        let mut documents = parse(&text, "app.yaml", &BTreeMap::new()).expect("a valid manifest");
        let Document::App(app) = &mut documents[0] else { panic!("an app was read") };
        let (name, component) = app.spec.components.iter_mut().next().expect("one component");
        let mut artifacts = Artifacts::new();
        let lines: Vec<String> = match expand(component, name, &root, Some(&PrivateFiles::default()), &mut artifacts) {
            Ok(_) => component.files.iter().map(|file| format!("{} {}\n", file.to, file.source.digest().expect("read").short())).collect(),
            Err(problems) => {
                assert!(artifacts.is_empty(), "unusable files are not uploaded");
                problems.iter().map(|problem| format!("{} {}\n  {}\n", problem.code, problem.message, problem.path)).collect()
            }
        };
        expected.assert_eq(&lines.concat().replace(&root.display().to_string(), "DIR"));
    }

    #[test]
    fn expands_directories_to_one_entry_per_file() {
        check(
            "[{from: ./a.conf, to: /etc/app.conf}, {from: site, to: /www}, {from: a.conf, to: /etc/}]",
            expect![[r#"
            /etc/a.conf ca978112ca1b
            /etc/app.conf ca978112ca1b
            /www/css/main.css 36e64f19f57a
            /www/index.html e5e239560bc1
        "#]],
        );
        check(
            "[{from: ./site/, to: /}, {from: links, to: /links/}]",
            expect![[r#"
            /css/main.css 36e64f19f57a
            /index.html e5e239560bc1
            /links/inside ca978112ca1b
            /links/own 5b3975651c3c
        "#]],
        );
    }

    #[test]
    fn other_entries_take_precedence_over_the_project() {
        check(
            "[{from: ., to: /app}, {from: a.conf, to: /app/site/index.html}, {from: a.conf, to: /app/big}, {from: site, to: /app/links/own}]",
            expect![[r#"
            /app/.env e3b0c44298fc
            /app/a.conf ca978112ca1b
            /app/big ca978112ca1b
            /app/circle/.shoal-directory e3b0c44298fc
            /app/links/inside ca978112ca1b
            /app/links/own/css/main.css 36e64f19f57a
            /app/links/own/index.html e5e239560bc1
            /app/site/css/main.css 36e64f19f57a
            /app/site/index.html ca978112ca1b
        "#]],
        );
    }

    #[test]
    fn collects_errors_of_all_entries() {
        check(
            "[{from: nothing, to: /a}, {from: big, to: /b}, {from: circle, to: /c}]",
            expect![[r#"
            E0212 `files[0]` of component `web`: cannot read DIR/nothing: no such file
              spec.components.web.files[0].from
            E0212 `files[1]` of component `web`: DIR/big/large has 16.0Mi; the limit for a file is 16Mi
              spec.components.web.files[1].from
            E0212 `files[2]` of component `web`: DIR/circle/again is a link to a directory
              spec.components.web.files[2].from
        "#]],
        );
        check(
            "[{from: out, to: /a}, {from: ../outside, to: /b}, {from: /etc/hostname, to: /c}, {from: .., to: /d}]",
            expect![[r#"
            E0212 `files[0]` of component `web`: DIR/out is outside the manifest's directory
              spec.components.web.files[0].from
            E0212 `files[1]` of component `web`: DIR/../outside is outside the manifest's directory
              spec.components.web.files[1].from
            E0212 `files[2]` of component `web`: /etc/hostname is outside the manifest's directory
              spec.components.web.files[2].from
            E0212 `files[3]` of component `web`: DIR/.. is outside the manifest's directory
              spec.components.web.files[3].from
        "#]],
        );
        check(
            "[{from: site, to: /www}, {from: a.conf, to: /www/index.html}]",
            expect![[r#"
            E0212 `files[1]` of component `web`: /www/index.html is taken by another entry
              spec.components.web.files[1].from
        "#]],
        );
        check(
            "[{from: a.conf, to: /x}, {from: a.conf, to: /x/y}, {from: a.conf, to: /x-y}, {from: site, to: /www}, {from: a.conf, to: /www/css}]",
            expect![[r#"
            E0212 `files[1]` of component `web`: /x/y and /x cannot both be files
              spec.components.web.files[1].from
            E0212 `files[4]` of component `web`: /www/css and /www/css/main.css cannot both be files
              spec.components.web.files[4].from
        "#]],
        );
    }
}
