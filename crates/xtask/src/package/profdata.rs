//! Finds an `llvm-profdata` for the current compiler. Only the same major version of LLVM reads and writes its profiles.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};

use crate::process;

const VARIABLE: &str = "LLVM_PROFDATA";

/// The program that `LLVM_PROFDATA` names, or else the first match from rustup and `PATH`.
pub fn find() -> Result<PathBuf> {
    let rustc = |arguments: &[&str]| process::output(Command::new(process::rustc()).args(arguments));
    let major = llvm_major(&rustc(&["-vV"])?).context("`rustc -vV` names no version of LLVM")?;
    if let Some(given) = env::var_os(VARIABLE).filter(|given| !given.is_empty()) {
        return first_match(&[given.into()], major);
    }
    let from_rustup = Path::new(rustc(&["--print", "target-libdir"])?.trim()).with_file_name("bin/llvm-profdata");
    first_match(&[from_rustup, format!("llvm-profdata-{major}").into(), "llvm-profdata".into()], major)
}

fn first_match(candidates: &[PathBuf], major: u32) -> Result<PathBuf> {
    let mut rejected = String::new();
    for candidate in candidates {
        // Older versions accept `--version` only after a subcommand.
        let printed = process::output(Command::new(candidate).args(["merge", "--version"]));
        match printed.ok().as_deref().and_then(llvm_major) {
            Some(found) if found == major => return Ok(candidate.clone()),
            Some(found) => rejected += &format!("\n  {} belongs to LLVM {found}", candidate.display()),
            None => rejected += &format!("\n  {} is missing, or reports no version", candidate.display()),
        }
    }
    bail!(
        "the profile-guided build needs llvm-profdata of LLVM {major}:{rejected}\nrun `rustup component add llvm-tools`, or install \
         `llvm-tools={major}` from conda-forge and add it to PATH or set {VARIABLE}; `--no-profile` packs a slower program"
    )
}

/// From the output of `rustc -vV` or of an LLVM tool.
fn llvm_major(text: &str) -> Option<u32> {
    text.split_once("LLVM version")?.1.trim_start_matches([':', ' ']).split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;

    #[test]
    fn reads_the_major_version() {
        for (text, major) in [
            ("release: 1.95.0\nLLVM version: 22.1.2\n", Some(22)),
            ("LLVM (http://llvm.org/):\n  LLVM version 22.1.2-rust-1.95.0-stable\n", Some(22)),
            ("Debian LLVM version 14.0.6\n", Some(14)),
            ("merge: unknown option", None),
        ] {
            assert_eq!(llvm_major(text), major, "{text}");
        }
    }

    #[test]
    fn accepts_only_the_major_version_of_the_compiler() {
        let directory = tempfile::tempdir().unwrap();
        let tools = ["missing", "21", "22"].map(|name| directory.path().join(name));
        for tool in &tools[1..] {
            fs::write(tool, "#!/bin/sh\necho \"LLVM version ${0##*/}.1.0\"\n").unwrap();
            fs::set_permissions(tool, fs::Permissions::from_mode(0o755)).unwrap();
        }
        assert_eq!(first_match(&tools, 22).unwrap(), tools[2]);
        let error = first_match(&tools[..2], 22).unwrap_err().to_string();
        assert!(["missing is missing", "21 belongs to LLVM 21", "--no-profile"].iter().all(|part| error.contains(part)), "{error}");
    }
}
