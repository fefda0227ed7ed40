//! `shoal wit`: writes Shoal's worlds and the WASI packages that they use, for bindings generators. Needs no server and no network.

use std::{fs, io::ErrorKind, path::PathBuf};

use anyhow::Context as _;
use clap::Args;

use crate::{
    failure::{Exit, Failure, Outcome},
    session::Session,
};

#[derive(Debug, Args)]
pub struct WitArgs {
    /// The directory to write. It gets one subdirectory for each WASI version: 0.2 and 0.3.
    #[arg(long, value_name = "DIR", default_value = "wit")]
    to: PathBuf,
    /// Overwrite existing files that have different content.
    #[arg(long)]
    force: bool,
}

pub fn run(args: &WitArgs, session: &Session) -> Outcome {
    write(args)?;
    let directories = worlds::ALL.map(|worlds| args.to.join(worlds.version).display().to_string());
    session.terminal.hint(format!("{} contain the worlds `service`, `job` and `imports`", directories.join(" and ")));
    session.terminal.hint("next: pass one of these directories and a world to your bindings generator");
    Ok(Exit::Done)
}

/// Checks all files before it writes any. Identical files are not touched, so that build tools see no change.
fn write(args: &WitArgs) -> Result<(), Failure> {
    let mut pending = Vec::new();
    for (path, text) in files() {
        let path = args.to.join(path);
        match fs::read(&path) {
            Ok(existing) if existing == text.as_bytes() => {}
            Ok(_) if !args.force => {
                let message = format!("{} exists with different content, so nothing was written", path.display());
                return Err(Failure::new(Exit::Error, message, "add --force to overwrite it, or choose another directory with --to"));
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(anyhow::Error::new(error).context(format!("reading {}", path.display())).into());
            }
            _ => pending.push((path, text)),
        }
    }
    for (path, text) in pending {
        fs::create_dir_all(path.parent().unwrap_or(&args.to))
            .and_then(|()| fs::write(&path, text))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

/// The relative path and the text of every file.
fn files() -> Vec<(String, &'static str)> {
    let mut files = Vec::new();
    for worlds::Worlds { version, shoal, wasi } in worlds::ALL {
        files.push((format!("{version}/shoal.wit"), shoal));
        files.extend(wasi.iter().map(|&(name, text)| (format!("{version}/deps/{name}"), text)));
    }
    files
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn adds_missing_files_and_leaves_identical_files_untouched() {
        let root = tempfile::tempdir().unwrap();
        let args = WitArgs { to: root.path().join("new/wit"), force: false };
        write(&args).unwrap();
        let kept = args.to.join("0.2/shoal.wit");
        fs::File::open(&kept).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        fs::remove_dir_all(args.to.join("0.2/deps")).unwrap();

        write(&args).unwrap();
        assert_eq!(fs::metadata(&kept).unwrap().modified().unwrap(), SystemTime::UNIX_EPOCH);
        for version in ["0.2", "0.3"] {
            let read = |path: &str| fs::read_to_string(args.to.join(version).join(path)).unwrap();
            assert!(read("shoal.wit").contains(&format!("package shoal:host@{version}.")));
            assert!(read("deps/http.wit").contains(&format!("package wasi:http@{version}.")));
        }
    }

    #[test]
    fn overwrites_a_different_file_only_with_force() {
        let root = tempfile::tempdir().unwrap();
        let edited = root.path().join("0.3/shoal.wit");
        fs::create_dir(root.path().join("0.3")).unwrap();
        fs::write(&edited, "edited").unwrap();

        let refusal = write(&WitArgs { to: root.path().into(), force: false }).unwrap_err().render(false);
        assert!(refusal.contains("0.3/shoal.wit") && refusal.contains("--force"), "{refusal}");
        assert_eq!(fs::read_to_string(&edited).unwrap(), "edited");
        assert!(!root.path().join("0.2").exists());

        write(&WitArgs { to: root.path().into(), force: true }).unwrap();
        assert_eq!(fs::read_to_string(&edited).unwrap(), worlds::SHOAL_0_3);
    }
}
