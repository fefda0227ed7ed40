//! `cargo xtask embed`: the components that `shoal` carries, so that neither its build nor its users need a WebAssembly compiler. Owns the built
//! components in the repository and the digests of their sources. Never compares the components themselves, because compilers differ.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

use crate::guests;

const DIRECTORY: &str = "crates/cli/embedded";

struct Embedded {
    /// The directory of its crate or recipe.
    sources: &'static str,
    /// The file of the component, or the archive of modules.
    component: &'static str,
    /// The file with the digest of its sources.
    digest: &'static str,
    /// Gets the root of the repository.
    build: fn(&Path) -> Result<Vec<u8>>,
}

pub const ENGINE_SOURCES: &str = "crates/toolchains/engine";
const PYTHON_SOURCES: &str = "crates/toolchains/python/native";

/// The extensions of the files that a digest covers.
const EXTENSIONS: [&str; 7] = ["rs", "toml", "lock", "patch", "c", "h", "py"];

const ALL: [Embedded; 3] = [
    Embedded {
        sources: "sample-apps/static",
        component: "static.wasm",
        digest: "static.sources",
        build: |root| Ok(fs::read(guests::build_named(root, &["static"])?.first().context("a guest that was built has a file")?)?),
    },
    Embedded {
        sources: ENGINE_SOURCES,
        component: "javascript.wasm.gz",
        digest: "javascript.sources",
        build: |root| guests::javascript_engine::build(&root.join(ENGINE_SOURCES)),
    },
    Embedded {
        sources: PYTHON_SOURCES,
        component: "python-modules.tar.gz",
        digest: "python-modules.sources",
        build: |root| guests::python_modules::build(&root.join(PYTHON_SOURCES)),
    },
];

/// Builds those whose sources have changed.
///
/// # Errors
/// One does not compile, or a file cannot be written.
pub fn run(root: &Path) -> Result<()> {
    let (changed, directory) = (outdated(root)?, root.join(DIRECTORY));
    for one in ALL.iter().filter(|one| changed.contains(&one.sources)) {
        fs::write(directory.join(one.component), (one.build)(root)?).with_context(|| format!("writing {}", one.component))?;
        fs::write(directory.join(one.digest), digest(&root.join(one.sources))? + "\n")
            .with_context(|| format!("writing {}", one.digest))?;
    }
    println!("{DIRECTORY} is built from its sources");
    Ok(())
}

/// The directories of the sources that have changed since their build.
///
/// # Errors
/// A source cannot be read.
pub fn outdated(root: &Path) -> Result<Vec<&'static str>> {
    let mut changed = Vec::new();
    for one in &ALL {
        let built_from = fs::read_to_string(root.join(DIRECTORY).join(one.digest)).unwrap_or_default();
        changed.extend((built_from.trim() != digest(&root.join(one.sources))?).then_some(one.sources));
    }
    Ok(changed)
}

/// FNV-1a over the names and contents of a crate's files. It detects a forgotten build, not a manipulation.
fn digest(guest: &Path) -> Result<String> {
    let (mut open, mut sources) = (vec![guest.to_owned()], Vec::<PathBuf>::new());
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(&directory).with_context(|| format!("listing {}", directory.display()))? {
            let path = entry?.path();
            if path.is_dir() && !path.ends_with("target") {
                open.push(path);
            } else if path.extension().is_some_and(|found| EXTENSIONS.iter().any(|known| found == *known)) {
                sources.push(path);
            }
        }
    }
    sources.sort();
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for source in sources {
        let name = source.file_name().unwrap_or_default().as_encoded_bytes().to_vec();
        let content = fs::read(&source).with_context(|| format!("reading {}", source.display()))?;
        for byte in [name, content].concat() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
    Ok(format!("{hash:016x}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process;

    #[test]
    fn changed_sources_require_a_build() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            fs::write(root.path().join(path), text).unwrap();
        };
        write("sample-apps/static/Cargo.toml", "");
        write("sample-apps/static/src/lib.rs", "one");
        write(&format!("{ENGINE_SOURCES}/Cargo.toml"), "");
        write(&format!("{PYTHON_SOURCES}/build.py"), "one");
        write(&format!("{DIRECTORY}/python-modules.sources"), &digest(&root.path().join(PYTHON_SOURCES)).unwrap());
        write(&format!("{DIRECTORY}/static.sources"), &digest(&root.path().join("sample-apps/static")).unwrap());
        assert_eq!(outdated(root.path()).unwrap(), [ENGINE_SOURCES], "it has no digest");
        write("sample-apps/static/src/lib.rs", "two");
        assert_eq!(outdated(root.path()).unwrap(), ["sample-apps/static", ENGINE_SOURCES]);
        write(&format!("{PYTHON_SOURCES}/build.py"), "two");
        assert!(outdated(root.path()).unwrap().contains(&PYTHON_SOURCES));
    }

    #[test]
    fn embedded_component_is_current() {
        assert!(outdated(&process::root()).unwrap().is_empty(), "run `cargo xtask embed`");
    }
}
