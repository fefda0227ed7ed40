//! Profiles the compiler of guests. A compile process can create no file, so the processes that a node starts leave no profile.

use std::{
    fs::{self, File},
    io,
    os::fd::FromRawFd as _,
    path::Path,
    process::Command,
};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::process;

/// Compiles `component` as a supervisor does, and writes the raw profile to `to`.
pub fn profile(shoal: &Path, component: &Path, to: &Path) -> Result<()> {
    let checksum = process::output(Command::new("sha256sum").stdin(File::open(component)?))?;
    let digest = checksum.split_whitespace().next().context("sha256sum printed no digest")?;
    let data = tempfile::tempdir()?;
    let incoming = data.path().join("worker/incoming");
    fs::create_dir_all(&incoming)?;
    fs::create_dir(data.path().join("code"))?;
    fs::copy(component, incoming.join(format!("{digest}.wasm")))?;

    let config =
        json!({"artifact": format!("sha256:{digest}"), "everyCore": false, "parent": std::process::id(), "log": {"format": "text"}});
    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$0" internal compile 3> compiled 4>&1 >&2"#]).arg(shoal).current_dir(&data);
    command.env("SHOAL_CHILD_CONFIG", config.to_string()).env("LISTEN_FDS", "1").env("LISTEN_FDNAMES", "code");
    let mut counts = memory_file()?;
    let output =
        command.env("LLVM_PROFILE_FILE", "/proc/self/fd/4").stdout(counts.try_clone()?).output().context("starting a compile process")?;
    let has_code = data.path().join("compiled").metadata()?.len() > 0;
    ensure!(output.status.success() && has_code, "compiling {} failed: {}", component.display(), String::from_utf8_lossy(&output.stderr));
    io::copy(&mut counts, &mut File::create(to)?)?;
    Ok(())
}

/// A file without a path, which a compile process may reopen. A pipe would not work, because the profile's writer seeks.
fn memory_file() -> io::Result<File> {
    // SAFETY: the name is a C string.
    let descriptor = unsafe { libc::memfd_create(c"profile".as_ptr(), libc::MFD_CLOEXEC) };
    if descriptor < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, and has no other owner.
    Ok(unsafe { File::from_raw_fd(descriptor) })
}
