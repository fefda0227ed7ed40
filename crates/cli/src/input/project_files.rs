//! `from: .` in `files`: the project as `COPY . .` puts it into an image, without what must stay on this machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::Read as _,
    path::{self, Path, PathBuf},
};

use model::{
    app::{Component, Source},
    limits::{FILES_BYTES_MAX, FILES_PER_COMPONENT_MAX},
    manifest::DATABASE_SUFFIXES,
};

use super::{
    build_outputs::Outputs,
    file_error::{FileError, unreadable},
    ignore_rules::IgnoreRules,
    private_files::PrivateFiles,
    watch_list::may_be_source,
};
use crate::output::views::bytes;

/// Bounds the time for a huge directory, and for links that multiply directories.
const ENTRIES_MAX: usize = 200_000;

/// The sources of a module, and the file that marks it. The component has their compiled form.
const COMPILED: [(&str, &str); 2] = [(".go", "go.mod"), (".rs", "Cargo.toml")];

/// How native programs of Linux and macOS begin.
const PROGRAM_STARTS: [&[u8]; 2] = [b"\x7fELF", b"\xcf\xfa\xed\xfe"];
const COMPONENT_START: &[u8] = b"\0asm\x0d\0\x01\0";
const SQLITE_START: &[u8] = b"SQLite format 3\0";

const JOURNAL_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];

/// Backups, such as an exported Volume. Like a database, such a file is data unless Git tracks it.
const BACKUP_SUFFIXES: [&str; 4] = [".tar", ".tar.gz", ".tgz", ".dump"];

const LARGEST_SHOWN: usize = 3;

/// Paths are relative to the project.
#[derive(Debug, Default)]
pub(super) struct ProjectFiles {
    /// With their paths on this machine.
    pub(super) files: Vec<(String, PathBuf)>,
    /// The directories that have none of these files. A program may expect them for what it writes.
    pub(super) empty_directories: Vec<String>,
    /// What Git or Docker ignores, and no build has produced.
    pub(super) ignored: Vec<String>,
    /// The private files apart from the manifests, and the data of local runs.
    pub(super) private: Vec<String>,
    /// Logs, native programs, links that lead out of the project, and names that a manifest cannot have.
    pub(super) unusable: Vec<String>,
}

/// What a file of a project is.
enum Kind {
    Wanted,
    Private,
    Unusable,
    /// It is left out, and nobody would expect it in the sandbox.
    OfTools,
}

/// The private files of the project in `directory`, for a build that packs the project itself.
pub fn private_files_in(directory: &Path) -> Vec<PathBuf> {
    let found = ProjectFiles::list(directory, &Outputs::NONE, &PrivateFiles::default()).map(|found| found.private).unwrap_or_default();
    found.iter().map(|name| directory.join(name)).chain(super::private_files::value_sources_in(directory)).collect()
}

/// Whether the `from` of an entry names the directory of the manifest.
pub(super) fn is_project(from: &str) -> bool {
    Path::new(from).components().all(|part| part == path::Component::CurDir)
}

/// A Spin app means exactly the files that it names.
pub(super) fn is_used_by(component: &Component) -> bool {
    component.spin.is_none() && component.files.iter().any(|file| matches!(&file.source, Source::File(from) if is_project(from)))
}

impl ProjectFiles {
    pub(super) fn list(directory: &Path, outputs: &Outputs, private: &PrivateFiles) -> Result<Self, FileError> {
        let root = fs::canonicalize(directory).map_err(|error| unreadable(directory, &error))?;
        let mut walk = Walk { rules: IgnoreRules::of(&root), outputs, root: &root, above: Vec::new(), entries: 0, found: Self::default() };
        walk.directory(&root, "", false)?;
        let mut found = walk.found;
        found.files.iter_mut().for_each(|(name, path)| *path = directory.join(name).components().collect());
        found.private.extend(private.remove_from(&mut found.files));
        found.private.sort();
        found.private.retain(|name| !(name.ends_with(".yaml") && private.is_input(&root.join(name))));
        Ok(found)
    }

    /// # Errors
    /// The files exceed a limit of a component. The message names the largest directories.
    pub(super) fn check_size(&self) -> Result<(), FileError> {
        let mut tops: BTreeMap<&str, (usize, u64)> = BTreeMap::new();
        let sizes = self.files.iter().map(|(name, path)| (name, fs::metadata(path).map_or(0, |file| file.len())));
        for (name, size) in sizes.chain(self.empty_directories.iter().map(|name| (name, 0))) {
            let (count, total) = tops.entry(name.find('/').map_or(name, |slash| &name[..=slash])).or_default();
            (*count, *total) = (*count + 1, *total + size);
        }
        let (count, size) = tops.values().fold((0, 0), |(count, size), top| (count + top.0, size + top.1));
        let mut tops = Vec::from_iter(tops);
        let excess = if count > FILES_PER_COMPONENT_MAX {
            tops.sort_by_key(|(_, (count, _))| *count);
            format!("{count} files, and the limit is {FILES_PER_COMPONENT_MAX}")
        } else if size > FILES_BYTES_MAX.0 {
            tops.sort_by_key(|(_, (_, size))| *size);
            format!("{} of files, and the limit is {FILES_BYTES_MAX}", bytes(size))
        } else {
            return Ok(());
        };
        let largest = tops.iter().rev().take(LARGEST_SHOWN).map(|(name, (count, size))| format!("{name} ({count}, {})", bytes(*size)));
        Err(FileError {
            message: format!("the project has {excess}; most are in {}", largest.collect::<Vec<_>>().join(", ")),
            help: "list what the program does not read in .dockerignore, or replace `from: .` by the directories that it reads",
        })
    }
}

struct Walk<'a> {
    root: &'a Path,
    rules: IgnoreRules,
    outputs: &'a Outputs,
    /// The real paths of the directories that are being read.
    above: Vec<PathBuf>,
    entries: usize,
    found: ProjectFiles,
}

impl Walk<'_> {
    /// `prefix` is empty, or ends with a slash. No rule applies inside an output.
    fn directory(&mut self, path: &Path, prefix: &str, is_output: bool) -> Result<(), FileError> {
        let listed = fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect::<Result<BTreeSet<_>, _>>());
        let names = listed.map_err(|error| unreadable(path, &error))?;
        self.entries += names.len();
        if self.entries > ENTRIES_MAX {
            let message = format!("the project has more than {ENTRIES_MAX} files, also in {}", path.display());
            return Err(FileError { message, help: "list what the program does not read in .dockerignore" });
        }
        let is_in_module = |mark| path.ancestors().take_while(|above| above.starts_with(self.root)).any(|above| above.join(mark).exists());
        let suffixes: Vec<&str> = COMPILED.into_iter().filter(|(_, mark)| is_in_module(*mark)).map(|(suffix, _)| suffix).collect();
        let is_compiled = |name: &str| suffixes.iter().any(|suffix| name.ends_with(suffix)) && path.join(name).is_file();
        let (compiled, others): (Vec<_>, Vec<_>) = names.iter().filter_map(|name| name.to_str()).partition(|name| is_compiled(name));
        let count = |found: &ProjectFiles| found.files.len() + found.empty_directories.len();
        let before = count(&self.found);
        self.above.push(fs::canonicalize(path).map_err(|error| unreadable(path, &error))?);
        others.into_iter().try_for_each(|name| self.entry(&path.join(name), format!("{prefix}{name}"), is_output))?;
        self.above.pop();
        if count(&self.found) == before && compiled.is_empty() {
            self.found.empty_directories.extend(prefix.strip_suffix('/').map(str::to_owned));
        }
        Ok(())
    }

    /// A link is judged by its target too.
    fn entry(&mut self, path: &Path, name: String, is_in_output: bool) -> Result<(), FileError> {
        let Some(real) = fs::canonicalize(path).ok().filter(|_| is_of_project(path)) else { return Ok(()) };
        // A link that leads out of the project would dangle in a container.
        let Some(real_name) = real.strip_prefix(self.root).ok().filter(|_| !name.contains(char::is_control)) else {
            self.found.unusable.push(name.escape_debug().to_string());
            return Ok(());
        };
        if real != path && !real.ancestors().take_while(|part| *part != self.root).all(is_of_project) {
            return Ok(());
        }
        let is_directory = real.is_dir();
        let is_output = is_in_output || self.outputs.contains(&name, is_directory);
        let leads_to_output = real_name.ancestors().filter_map(Path::to_str).any(|name| self.outputs.contains(name, true));
        let is_ignored = !is_output && self.rules.ignores(path, is_directory)
            || real != path && !leads_to_output && self.rules.ignores(&real, is_directory);
        if is_ignored && !self.outputs.has_any_below(&name) {
            self.found.empty_directories.extend(is_directory.then(|| name.clone()));
            self.found.ignored.push(name);
        } else if is_directory && !self.above.iter().any(|above| above.starts_with(&real)) {
            self.directory(path, &format!("{name}/"), is_output)?;
        } else if real.is_file() {
            match kind_of(&real, is_output || self.rules.is_tracked(&real)) {
                Kind::Wanted => self.found.files.push((name, path.to_owned())),
                Kind::Private => self.found.private.push(name),
                Kind::Unusable => self.found.unusable.push(name),
                Kind::OfTools => {}
            }
        }
        Ok(())
    }
}

/// False for hidden names, dependencies, and the directories of tools.
fn is_of_project(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_vendored = name == "vendor" && path.join("modules.txt").exists();
    if path.is_dir() {
        name == ".well-known" || may_be_source(path) && !is_vendored
    } else {
        !name.starts_with('.') && !name.ends_with('~')
    }
}

/// Whether a build may have produced `path` for the program. A build may also run the program, which then writes its data.
pub(super) fn may_be_read(path: &Path, is_in_output: bool) -> bool {
    is_of_project(path) && (path.is_dir() || matches!(kind_of(path, is_in_output), Kind::Wanted))
}

/// `is_intended` if Git tracks the file, or if it is the output of a build.
fn kind_of(path: &Path, is_intended: bool) -> Kind {
    let mut head = Vec::new();
    // Whoever packs the file reports that it cannot be read.
    let _ = File::open(path).and_then(|file| file.take(SQLITE_START.len() as u64).read_to_end(&mut head));
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let has_suffix = |suffixes: &[&str]| suffixes.iter().any(|suffix| name.ends_with(suffix));
    let is_journal = JOURNAL_SUFFIXES.iter().filter_map(|suffix| name.strip_suffix(suffix)).any(|own| path.with_file_name(own).is_file());
    match () {
        () if is_journal || head.starts_with(COMPONENT_START) || is_of_containers(&name.to_lowercase()) => Kind::OfTools,
        () if head.starts_with(SQLITE_START) || is_kubernetes_secret(path, &name) => Kind::Private,
        () if PROGRAM_STARTS.iter().any(|start| head.starts_with(start)) => Kind::Unusable,
        () if is_intended => Kind::Wanted,
        () if has_suffix(&DATABASE_SUFFIXES) || has_suffix(&BACKUP_SUFFIXES) => Kind::Private,
        () if name.ends_with(".log") => Kind::Unusable,
        () => Kind::Wanted,
    }
}

/// Such files often have passwords.
fn is_of_containers(name: &str) -> bool {
    name.starts_with("dockerfile") || name.trim_start_matches("docker-").starts_with("compose.") && is_yaml(name)
}

fn is_kubernetes_secret(path: &Path, name: &str) -> bool {
    let text = || model::syntax::text::decode_lossy(&fs::read(path).unwrap_or_default()).to_string();
    is_yaml(name)
        && Some(text()).is_some_and(|text| !text.contains("shoal.dev/") && text.lines().any(|line| line.trim_end() == "kind: Secret"))
}

fn is_yaml(name: &str) -> bool {
    name.ends_with(".yaml") || name.ends_with(".yml")
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::symlink, process::Command};

    use super::*;

    /// A name that ends with a slash is a directory.
    fn write(root: &Path, files: &[(&str, &str)]) {
        for (name, text) in files {
            fs::create_dir_all(root.join(name.rsplit_once('/').unwrap_or_default().0)).unwrap();
            if !name.ends_with('/') {
                fs::write(root.join(name), text).unwrap();
            }
        }
    }

    fn listed(root: &Path, outputs: &[&str]) -> String {
        let outputs = Outputs::Recorded(outputs.iter().map(|name| (*name).to_owned()).collect());
        let found = ProjectFiles::list(root, &outputs, &PrivateFiles::new([&root.join("app.yaml")])).ok().unwrap();
        let files = found.files.into_iter().map(|(name, _)| name).chain(found.empty_directories.iter().map(|name| format!("{name}/")));
        files.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_project_has_no_secrets_data_dependencies_or_programs() {
        let place = tempfile::tempdir().unwrap();
        let root = place.path().join("shop");
        let secret = "apiVersion: shoal.dev/v1\nkind: Secret\nspec: {data: {a: {fromFile: ./token}}}";
        let left_out = [
            ("app.yaml", ""),
            ("secret.yaml", secret),
            ("token", "a"),
            (".env", ""),
            (".git/config", ""),
            ("tls.key", "a"),
            ("data/app.db", ""),
            ("data/app.db-wal", ""),
            ("store", "SQLite format 3\0"),
            ("server", "\x7fELF"),
            ("app.wasm", "\0asm\x0d\0\x01\0"),
            ("node_modules/a/index.js", ""),
            ("vendor/modules.txt", ""),
            ("target/CACHEDIR.TAG", ""),
            ("api/main.go", ""),
            ("Dockerfile", ""),
            ("compose.prod.yml", ""),
            ("k8s.yaml", "apiVersion: v1\r\nkind: Secret\r\n"),
            ("terraform.tfstate", ""),
            ("volume.tar.gz", ""),
            ("ready.json", r#"{"join": "shoal worker --token SHOAL1-w-abc"}"#),
            ("Icon\r", ""),
        ];
        write(&root, &left_out);
        write(&root, &[("index.html", ""), (".well-known/a", ""), ("src/static/a.wasm", "\0asm\x01\0\0\0"), ("uploads/", "")]);
        write(&root, &[("api/go.mod", ""), ("example.go", ""), ("travel-journal", "")]);
        write(place.path(), &[("outside", "")]);
        for (target, link) in [("../outside", "out"), (".env", "settings"), (".git", "history"), (".", "again"), ("src/static", "public")] {
            symlink(target, root.join(link)).unwrap();
        }
        assert_eq!(
            listed(&root, &[]),
            ".well-known/a api/go.mod example.go index.html public/a.wasm src/static/a.wasm travel-journal data/ uploads/"
        );
        let found = ProjectFiles::list(&root, &Outputs::NONE, &PrivateFiles::new([&root.join("app.yaml")])).ok().unwrap();
        assert_eq!(
            found.private.join(" "),
            "data/app.db k8s.yaml ready.json secret.yaml store terraform.tfstate tls.key token volume.tar.gz"
        );
        assert_eq!(found.unusable, [r"Icon\r", "out", "server"]);
    }

    #[test]
    fn what_git_or_docker_ignores_is_left_out_unless_a_build_has_produced_it() {
        let files = [("a.md", ""), ("dist/a.md", ""), ("dist/b.js", ""), ("web/a.md", ""), ("web/c.css", "")];
        for (rules, outputs, expected) in [
            (&[(".gitignore", "\u{feff}dist\r\n*.md\r\n[\r\n")][..], &[][..], "web/c.css dist/"),
            (&[(".gitignore", "dist\n*.md")], &["dist"], "dist/a.md dist/b.js web/c.css"),
            (&[(".gitignore", "dist")], &["dist/b.js"], "a.md dist/b.js web/a.md web/c.css"),
            (&[(".gitignore", "*.md"), ("web/.gitignore", "!a.md\n*.css")], &[], "dist/b.js web/a.md"),
            (&[(".dockerignore", "# *\n*.md\n./dist/")], &[], "web/a.md web/c.css dist/"),
            (&[(".dockerignore", "*\n!web/c.css")], &[], "web/c.css dist/"),
            (&[("../.git/HEAD", ""), ("../.gitignore", "shop/dist\n*.md")], &[], "web/c.css dist/"),
            (&[("../.git/HEAD", ""), ("../.gitignore", "*")], &[], "a.md dist/a.md dist/b.js web/a.md web/c.css"),
        ] {
            let place = tempfile::tempdir().unwrap();
            let root = place.path().join("shop");
            write(&root, &files);
            write(&root, rules);
            assert_eq!(listed(&root, outputs), expected, "{rules:?}");
        }
    }

    #[test]
    fn a_link_brings_in_nothing_that_is_ignored() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), &[(".gitignore", "local\ndist"), ("local/prod.json", ""), ("dist/a.js", "")]);
        for (target, link) in [("local/prod.json", "config.json"), ("local", "settings"), ("dist", "public")] {
            symlink(target, root.path().join(link)).unwrap();
        }
        assert_eq!(listed(root.path(), &["dist"]), "dist/a.js public/a.js local/ settings/");
    }

    #[test]
    fn no_rule_of_git_applies_to_a_tracked_file() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), &[(".gitignore", "data"), ("data/seed.json", ""), ("data/local.json", "")]);
        for arguments in [&["init", "--quiet"][..], &["add", "--force", "data/seed.json"]] {
            assert!(Command::new("git").args(arguments).current_dir(&root).status().unwrap().success());
        }
        assert_eq!(listed(root.path(), &[]), "data/seed.json");
    }

    #[test]
    fn a_project_over_a_limit_names_its_largest_directories() {
        let root = tempfile::tempdir().unwrap();
        let check = || ProjectFiles::list(root.path(), &Outputs::NONE, &PrivateFiles::default()).ok().unwrap().check_size().err();
        (0..FILES_PER_COMPONENT_MAX - 1).for_each(|number| write(root.path(), &[(&format!("docs/{number}.html"), "")]));
        write(root.path(), &[("media/a.png", "")]);
        assert!(check().is_none());
        File::create(root.path().join("media/a.png")).unwrap().set_len(FILES_BYTES_MAX.0 + 1).unwrap();
        assert!(check().unwrap().message.contains("the limit is 64Mi; most are in media/ (1, 64"));
        write(root.path(), &[("a.html", "")]);
        assert!(check().unwrap().message.contains("1001 files, and the limit is 1000; most are in docs/ (999, "));
    }
}
