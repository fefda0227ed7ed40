//! `cargo xtask embed`: the guest that `shoal` embeds to serve directories without a WebAssembly compiler. Owns the built component in the repository
//! and the digest of its sources. Never compares the components themselves, because compilers differ.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

use crate::guests;

/// The guest in sample-apps/.
const GUEST: &str = "static";
/// The built component.
const COMPONENT: &str = "crates/cli/embedded/static.wasm";
/// The digest of its sources.
const DIGEST: &str = "crates/cli/embedded/static.sources";

/// Builds the guest and copies it to the path that the program embeds.
///
/// # Errors
/// It does not compile, or a file cannot be written.
pub fn run(root: &Path) -> Result<()> {
    let built = guests::build_named(root, &[GUEST])?;
    let from = built.first().context("a guest that was built has a file")?;
    fs::copy(from, root.join(COMPONENT)).with_context(|| format!("copying {}", from.display()))?;
    fs::write(root.join(DIGEST), digest(root)? + "\n").with_context(|| format!("writing {DIGEST}"))?;
    println!("{COMPONENT} is built from its sources");
    Ok(())
}

/// Whether the component is built from the current sources.
///
/// # Errors
/// A source cannot be read.
pub fn is_current(root: &Path) -> Result<bool> {
    let now = digest(root)?;
    Ok(fs::read_to_string(root.join(DIGEST)).is_ok_and(|built_from| built_from.trim() == now))
}

/// FNV-1a over the names and contents of the guest's files. It detects a forgotten build, not a manipulation.
fn digest(root: &Path) -> Result<String> {
    let guest = root.join("sample-apps").join(GUEST);
    let listed = fs::read_dir(guest.join("src")).with_context(|| format!("listing {}", guest.display()))?;
    let mut sources = listed.map(|entry| Ok(entry?.path())).collect::<Result<Vec<PathBuf>>>()?;
    sources.push(guest.join("Cargo.toml"));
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
        assert!(!is_current(root.path()).unwrap(), "a missing digest counts as current");
        write(DIGEST, &digest(root.path()).unwrap());
        assert!(is_current(root.path()).unwrap());
        write("sample-apps/static/src/lib.rs", "two");
        assert!(!is_current(root.path()).unwrap());
    }

    #[test]
    fn embedded_component_is_current() {
        assert!(is_current(&process::root()).unwrap(), "run `cargo xtask embed`");
    }
}
