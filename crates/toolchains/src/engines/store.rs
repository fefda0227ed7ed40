//! The engines in the user's cache. The directory of an engine appears by one rename, so it is complete whenever it exists.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use super::{
    archive::{Archive, Files},
    engine::Engine,
    recipe::Recipe,
};
use crate::{cache::user_cache, error::Error};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug)]
pub struct Store {
    pub(super) root: PathBuf,
}

impl Store {
    pub fn open() -> Result<Self, Error> {
        Ok(Self { root: user_cache()?.join("engines") })
    }

    pub fn directory(&self, engine: &Engine) -> PathBuf {
        self.root.join(engine.path())
    }

    pub fn has(&self, engine: &Engine) -> bool {
        self.directory(engine).is_dir()
    }

    /// The engines in the cache that this version of Shoal uses.
    pub fn installed(&self) -> Vec<Engine> {
        let entries = fs::read_dir(self.results_of(Recipe::PythonPackages)).into_iter().flatten().flatten();
        let packages = entries.filter_map(|entry| Engine::of_package_directory(entry.file_name().to_str()?));
        let mut engines: Vec<Engine> = [Engine::Javascript, Engine::Python].into_iter().chain(packages).collect();
        engines.retain(|engine| self.has(engine));
        engines.sort();
        engines
    }

    /// An archive of `engines`.
    pub fn pack(&self, engines: &[Engine]) -> Result<Vec<u8>, Error> {
        let mut files = Files::new();
        for engine in engines {
            if !self.has(engine) {
                return Err(Error::new(format!("the engine {engine} is not built"), format!("run `shoal engines build {engine}`")));
            }
            read_tree(&self.root, engine.path(), &mut files).with_context(|| format!("reading {}", self.directory(engine).display()))?;
        }
        Ok(Archive { version: VERSION.to_owned(), files }.encode()?)
    }

    /// Verifies the whole archive before it adds anything. Returns the engines of the archive; `source` names it in errors.
    pub(super) fn unpack(&self, bytes: &[u8], source: &str) -> Result<Vec<Engine>, Error> {
        let help = format!("use shoal-engines-{VERSION}.tar.gz of this release, or build the engines with `shoal engines build`");
        let archive =
            Archive::decode(bytes).map_err(|error| Error::new(format!("{source} is not a valid engine archive: {error:#}"), &help))?;
        let mut engines: BTreeMap<Engine, Files> = BTreeMap::new();
        for (path, content) in archive.files {
            let Some((engine, inner_path)) = Engine::of_file(&path) else {
                let version = archive.version.escape_debug();
                return Err(Error::new(format!("{source} has the engines of another build of Shoal (version {version})"), help));
            };
            engines.entry(engine).or_default().insert(inner_path.to_owned(), content);
        }
        for (engine, files) in engines.iter().filter(|(engine, _)| !self.has(engine)) {
            self.add(engine, files).with_context(|| format!("writing {}", self.directory(engine).display()))?;
        }
        Ok(engines.into_keys().collect())
    }

    pub(super) fn results_of(&self, recipe: Recipe) -> PathBuf {
        self.root.join(recipe.directory())
    }

    fn add(&self, engine: &Engine, files: &Files) -> io::Result<()> {
        let directory = self.directory(engine);
        fs::create_dir_all(directory.parent().unwrap_or(&self.root))?;
        let partial = tempfile::tempdir_in(&self.root)?;
        for (name, content) in files {
            let path = partial.path().join(name);
            fs::create_dir_all(path.parent().unwrap_or(partial.path()))?;
            let mut file = File::create(path)?;
            file.write_all(content)?;
            file.sync_all()?;
        }
        // Another process may have added the same engine in the meantime.
        fs::rename(partial.path(), directory).or_else(|error| if self.has(engine) { Ok(()) } else { Err(error) })
    }
}

fn read_tree(root: &Path, name: String, files: &mut Files) -> io::Result<()> {
    let path = root.join(&name);
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| read_tree(root, format!("{name}/{}", entry?.file_name().display()), files));
    }
    files.insert(name, fs::read(path)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive_of(directories: impl Iterator<Item = String>) -> Vec<u8> {
        let files = directories.map(|directory| (format!("{directory}/licenses/a.txt"), directory.into_bytes())).collect();
        Archive { version: VERSION.to_owned(), files }.encode().unwrap()
    }

    #[test]
    fn concurrent_installations_leave_every_engine_complete() {
        let cache = tempfile::tempdir().unwrap();
        let store = Store { root: cache.path().join("engines") };
        let archive = archive_of(Engine::shipped().iter().map(Engine::path));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| store.unpack(&archive, "a.tar.gz").unwrap());
            }
        });
        assert_eq!(store.pack(&store.installed()).unwrap(), archive);
        assert_eq!(fs::read_dir(&store.root).unwrap().count(), Recipe::ALL.len(), "no partial directory remains");
    }

    #[test]
    fn an_archive_of_other_recipes_installs_nothing() {
        let cache = tempfile::tempdir().unwrap();
        let store = Store { root: cache.path().join("engines") };
        let archive = archive_of([Engine::Javascript.path(), "python-000000000000".to_owned()].into_iter());
        assert!(store.unpack(&archive, "a.tar.gz").unwrap_err().to_string().contains("another build of Shoal"));
        assert_eq!(store.installed(), []);
    }
}
