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
    file_error::{FileError, unreadable},
    ignore_rules::IgnoreRules,
    private_files::PrivateFiles,
    watch_list::may_be_source,
};
use crate::output::views::bytes;

/// Bounds the time for a huge directory, and for links that multiply directories.
const ENTRIES_MAX: usize = 200_000;

/// The component has their compiled form.
const COMPILED_SUFFIXES: [&str; 2] = [".go", ".rs"];

/// How native programs of Linux and macOS, components and SQLite databases begin.
const UNUSABLE_STARTS: [&[u8]; 4] = [b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\0asm\x0d\0\x01\0", b"SQLite format 3\0"];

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
    /// The private files, apart from the manifests.
    pub(super) private: Vec<String>,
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
    /// `outputs` are the ignored paths that builds have produced.
    pub(super) fn list(directory: &Path, outputs: &BTreeSet<String>, private: &PrivateFiles) -> Result<Self, FileError> {
        let root = fs::canonicalize(directory).map_err(|error| unreadable(directory, &error))?;
        let mut walk = Walk { rules: IgnoreRules::of(&root), outputs, root: &root, above: Vec::new(), entries: 0, found: Self::default() };
        walk.directory(&root, "", false)?;
        let mut found = walk.found;
        found.files.iter_mut().for_each(|(name, path)| *path = directory.join(name).components().collect());
        found.private = private.remove_from(&mut found.files);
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
    outputs: &'a BTreeSet<String>,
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
        let is_compiled = |name: &str| COMPILED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) && path.join(name).is_file();
        let (compiled, others): (Vec<_>, Vec<_>) = names.iter().filter_map(|name| name.to_str()).partition(|name| is_compiled(name));
        let count = |found: &ProjectFiles| found.files.len() + found.empty_directories.len();
        let before = count(&self.found);
        self.above.push(fs::canonicalize(path).map_err(|error| unreadable(path, &error))?);
        self.rules.enter(path);
        others.into_iter().try_for_each(|name| self.entry(&path.join(name), format!("{prefix}{name}"), is_output))?;
        self.rules.leave();
        self.above.pop();
        if count(&self.found) == before && compiled.is_empty() {
            self.found.empty_directories.extend(prefix.strip_suffix('/').map(str::to_owned));
        }
        Ok(())
    }

    fn entry(&mut self, path: &Path, name: String, is_in_output: bool) -> Result<(), FileError> {
        // A link is judged by its target too. One that leads out of the project would dangle in a container.
        let is_eligible = |real: &PathBuf| {
            let mut parts = real.ancestors().take_while(|part| *part != self.root);
            !path.is_symlink() || real.starts_with(self.root) && parts.all(may_be_read)
        };
        let Some(real) = fs::canonicalize(path).ok().filter(|real| may_be_read(path) && is_eligible(real)) else { return Ok(()) };
        let (is_output, is_directory) = (is_in_output || self.outputs.contains(&name), real.is_dir());
        if !is_output && self.rules.ignores(path, is_directory) {
            self.found.empty_directories.extend(is_directory.then(|| name.clone()));
            self.found.ignored.push(name);
        } else if is_directory && !self.above.iter().any(|above| above.starts_with(&real)) {
            self.directory(path, &format!("{name}/"), is_output)?;
        } else if real.is_file() && !is_unusable(path) {
            self.found.files.push((name, path.to_owned()));
        }
        Ok(())
    }
}

/// False for hidden names, dependencies, and what tools or a local run of the program write.
pub(super) fn may_be_read(path: &Path) -> bool {
    let is_database = DATABASE_SUFFIXES.iter().any(|suffix| path.to_string_lossy().ends_with(suffix)) && path.is_file();
    let is_vendored = path.ends_with("vendor") && path.join("modules.txt").exists();
    (may_be_source(path) || path.ends_with(".well-known")) && !is_database && !is_vendored
}

fn is_unusable(path: &Path) -> bool {
    let mut head = Vec::new();
    // Whoever packs the file reports that it cannot be read.
    let _ = File::open(path).and_then(|file| file.take(16).read_to_end(&mut head));
    UNUSABLE_STARTS.iter().any(|start| head.starts_with(start))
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
        let outputs = outputs.iter().map(|name| (*name).to_owned()).collect();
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
        ];
        write(&root, &left_out);
        write(&root, &[("index.html", ""), (".well-known/a", ""), ("src/static/a.wasm", "\0asm\x01\0\0\0"), ("uploads/", "")]);
        write(place.path(), &[("outside", "")]);
        for (target, link) in [("../outside", "out"), (".env", "settings"), (".git", "history"), (".", "again"), ("src/static", "public")] {
            symlink(target, root.join(link)).unwrap();
        }
        assert_eq!(listed(&root, &[]), ".well-known/a index.html public/a.wasm src/static/a.wasm data/ uploads/");
        let found = ProjectFiles::list(&root, &BTreeSet::new(), &PrivateFiles::new([&root.join("app.yaml")])).ok().unwrap();
        assert_eq!(found.private, ["secret.yaml", "tls.key", "token"]);
    }

    #[test]
    fn what_git_or_docker_ignores_is_left_out_unless_a_build_has_produced_it() {
        let files = [("a.md", ""), ("dist/a.md", ""), ("dist/b.js", ""), ("web/a.md", ""), ("web/c.css", "")];
        for (rules, outputs, expected) in [
            (&[(".gitignore", "\u{feff}dist\r\n*.md\r\n[\r\n")][..], &[][..], "web/c.css dist/"),
            (&[(".gitignore", "dist\n*.md")], &["dist"], "dist/a.md dist/b.js web/c.css"),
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
        let check = || ProjectFiles::list(root.path(), &BTreeSet::new(), &PrivateFiles::default()).ok().unwrap().check_size().err();
        (0..FILES_PER_COMPONENT_MAX - 1).for_each(|number| write(root.path(), &[(&format!("docs/{number}.html"), "")]));
        write(root.path(), &[("media/a.png", "")]);
        assert!(check().is_none());
        File::create(root.path().join("media/a.png")).unwrap().set_len(FILES_BYTES_MAX.0 + 1).unwrap();
        assert!(check().unwrap().message.contains("the limit is 64Mi; most are in media/ (1, 64"));
        write(root.path(), &[("a.html", "")]);
        assert!(check().unwrap().message.contains("1001 files, and the limit is 1000; most are in docs/ (999, "));
    }
}
