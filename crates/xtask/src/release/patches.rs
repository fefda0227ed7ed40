//! Compares the pinned versions of wasmtime and OpenSSL with their newest patch releases. A patch may precede its advisory, and no lock
//! file names OpenSSL, so cargo-deny does not check it.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};

use crate::process;

/// A crate, the file that pins it, and the start of that line up to the version.
const PINS: [(&str, &str, &str); 2] = [
    ("wasmtime", "Cargo.toml", "wasmtime = { version = \"="),
    ("openssl-src", "crates/toolchains/recipes/python_base/openssl.py", "CRATE_VERSION = \""),
];

/// Fails if the registry has a newer patch, or does not respond.
pub fn check(root: &Path) -> Result<()> {
    // Inside of the workspace, cargo reports the locked version.
    compare(root, |series| process::output(process::cargo().args(["info", "--color", "never", series]).current_dir("/")))
}

/// `describe` returns the output of `cargo info` for a series such as `wasmtime@48.0`.
fn compare(root: &Path, describe: impl Fn(&str) -> Result<String>) -> Result<()> {
    let mut outdated = String::new();
    for (name, file, start) in PINS {
        let text = fs::read_to_string(root.join(file)).with_context(|| format!("reading {file}"))?;
        let pinned = version_after(&text, start).with_context(|| format!("{file} pins no version of {name}"))?;
        let described = describe(&format!("{name}@{}", pinned.rsplit_once('.').map_or(pinned, |(series, _)| series)))?;
        let newest = version_after(&described, "version: ").with_context(|| format!("`cargo info` names no version of {name}"))?;
        if newest == pinned {
            println!("{name} {pinned} is the newest patch");
        } else {
            outdated += &format!("\n  {name} from {pinned} to {newest}, in {file}");
        }
    }
    ensure!(outdated.is_empty(), "update these dependencies:{outdated}");
    Ok(())
}

/// Without build metadata.
fn version_after<'a>(text: &'a str, start: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(start))?.split(['"', '+', ' ']).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fails_for_a_newer_patch_and_without_an_answer() {
        let root = tempfile::tempdir().unwrap();
        for (_, file, start) in PINS {
            let pinned = fs::read_to_string(process::root().join(file)).unwrap();
            assert_eq!(version_after(&pinned, start).unwrap().split('.').count(), 3, "{file}");
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), format!("{start}3.6.1\"\n")).unwrap();
        }
        let check = |openssl: &str| {
            compare(root.path(), |series| match series {
                "wasmtime@3.6" => Ok("wasmtime\nversion: 3.6.1 (latest 5.0.0)\n".to_owned()),
                _ => Ok(openssl.to_owned()),
            })
        };
        check("version: 3.6.1+3.6.3\n").unwrap();
        assert!(check("version: 3.6.2+3.6.4\n").unwrap_err().to_string().contains("openssl-src from 3.6.1 to 3.6.2"));
        assert!(check("").is_err());
    }
}
