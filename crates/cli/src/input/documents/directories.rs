//! Finds the manifests in directories, and names those that it leaves out.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use model::{Code, problem::Problem};

use crate::{
    failure::{Failure, io_error_text},
    spin,
};

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Of build tools. They have thousands of JSON files.
const GENERATED: [&str; 3] = ["node_modules", "target", "__pycache__"];

#[derive(Default)]
pub(super) struct ManifestFiles {
    /// Those of a directory by name, and before those of its subdirectories.
    pub(super) paths: Vec<PathBuf>,
    pub(super) skipped: Vec<String>,
}

impl ManifestFiles {
    pub(super) fn find(named: &[PathBuf], overlays: &[PathBuf], is_recursive: bool) -> Result<Self, Failure> {
        let mut found = Self::default();
        // What the command names is not found a second time, and links lead in no circle.
        let mut seen: BTreeSet<PathBuf> = named.iter().chain(overlays).filter_map(|path| path.canonicalize().ok()).collect();
        for path in named {
            if !path.is_dir() {
                found.paths.push(path.clone());
                continue;
            }
            for directory in found.add_directory(path, |_| true)? {
                if is_recursive {
                    found.add_tree(&directory, &mut seen)?;
                    continue;
                }
                let mut below = Self::default();
                if below.add_tree(&directory, &mut seen).is_err() || !below.paths.is_empty() {
                    found.skipped.push(format!("{} is skipped; -R reads subdirectories", directory.display()));
                }
            }
        }
        Ok(found)
    }

    fn add_tree(&mut self, directory: &Path, seen: &mut BTreeSet<PathBuf>) -> Result<(), Failure> {
        let mut is_new = |path: &Path| path.canonicalize().is_ok_and(|path| seen.insert(path));
        if !is_new(directory) {
            return Ok(());
        }
        self.add_directory(directory, |path| may_be_manifest(path) && is_new(path))?.iter().try_for_each(|below| self.add_tree(below, seen))
    }

    /// Returns its subdirectories. Hidden entries belong to other tools.
    fn add_directory(&mut self, directory: &Path, mut is_wanted: impl FnMut(&Path) -> bool) -> Result<Vec<PathBuf>, Failure> {
        let entries = std::fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(|error| Failure::from_problem(unreadable(directory, &error)))?;
        let visible = entries.iter().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
        let (before, mut directories) = (self.paths.len(), Vec::new());
        for path in visible.map(|entry| entry.path()).collect::<BTreeSet<_>>() {
            let has_extension = path.extension().is_some_and(|ending| EXTENSIONS.iter().any(|known| ending.eq_ignore_ascii_case(known)));
            if path.is_dir() {
                directories.extend(Some(path).filter(|path| !GENERATED.iter().any(|name| path.ends_with(name))));
            } else if !path.exists() && (has_extension || path.extension().is_none()) {
                self.skipped.push(format!("{} is skipped: it is a link to nothing", path.display()));
            } else if has_extension && path.is_file() && is_wanted(&path) {
                self.paths.push(path);
            }
        }
        let has_none = self.paths.len() == before;
        self.paths.extend(Some(directory.join(spin::MANIFEST)).filter(|spin| has_none && spin.is_file() && is_wanted(spin)));
        Ok(directories)
    }
}

/// Subdirectories also hold package.json and the data of sites. What cannot be read counts, so that it is reported.
fn may_be_manifest(path: &Path) -> bool {
    let text = std::fs::read(path).ok().and_then(|bytes| model::text::decode(bytes).ok());
    let has_marks =
        |text: String| text.contains("apiVersion") || text.contains("shoal.dev/v") || text.lines().any(|line| line.starts_with("kind:"));
    spin::is_manifest(path) || text.is_none_or(has_marks)
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> Problem {
    Problem::new(Code::E0207, format!("cannot read {}: {}", path.display(), io_error_text(error)))
}
