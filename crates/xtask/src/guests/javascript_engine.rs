//! Builds the JavaScript engine, whose parts in C need clang and the headers of wasi-libc.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

use super::{
    target::TARGET,
    toolchain::{Origin, Toolchain},
};
use crate::process;

/// The version of rquickjs in the engine's Cargo.toml.
const QUICKJS_VERSION: &str = "0.15.0";

/// The component of the crate in `directory`, compressed with gzip.
///
/// # Errors
/// A tool is missing, or it does not compile.
pub fn build(directory: &Path) -> Result<Vec<u8>> {
    process::output(Command::new("clang").arg("--version")).context("the engine needs clang: `apt-get install clang llvm`")?;
    let toolchain = Toolchain::find(Some(Origin::Debian))?;
    let Toolchain::Debian { unpacked, .. } = &toolchain else { unreachable!("it was asked for") };
    let target = directory.join("target");
    patch_quickjs(directory)?;
    let mut cargo = process::cargo();
    cargo.current_dir(directory).args(["build", "--release", "--locked", "--target", TARGET, "--target-dir"]).arg(&target);
    let flags = format!(
        "--target=wasm32-wasi -nostdlibinc -isystem {} -mbulk-memory -msign-ext -mnontrapping-fptoint",
        unpacked.c_headers().display()
    );
    cargo.envs([
        ("CC_wasm32_wasip2", "clang"),
        ("AR_wasm32_wasip2", "llvm-ar"),
        ("CFLAGS_wasm32_wasip2", &flags),
        ("RQUICKJS_SYS_NO_WASI_SDK", "1"),
    ]);
    // No path of this machine in the messages of panics.
    cargo.args(["-Z", "trim-paths", "--config", "profile.release.trim-paths=true"]);
    toolchain.apply(&mut cargo);
    process::run(&mut cargo)?;
    let packed = Command::new("gzip").arg("-9nc").arg(target.join(TARGET).join("release/javascript_engine.wasm")).output()?;
    ensure!(packed.status.success(), "gzip failed ({})", packed.status);
    Ok(packed.stdout)
}

/// Puts the published source, with our patch, where the Cargo.toml of the engine in `directory` expects it.
pub fn patch_quickjs(directory: &Path) -> Result<()> {
    let target = directory.join("target");
    let patch = &directory.join("quickjs.patch");
    let (patched, download) = (target.join("rquickjs-sys"), target.join("download"));
    let (stamp, wanted) = (patched.join("applied"), QUICKJS_VERSION.to_owned() + &fs::read_to_string(patch)?);
    if fs::read_to_string(&stamp).is_ok_and(|applied| applied == wanted) {
        return Ok(());
    }
    fs::create_dir_all(download.join("src"))?;
    fs::write(download.join("src/lib.rs"), "")?;
    let manifest =
        format!("[workspace]\n[package]\nname = 'download'\nedition = '2024'\n[dependencies]\nrquickjs-sys = '={QUICKJS_VERSION}'\n");
    fs::write(download.join("Cargo.toml"), manifest)?;
    process::output(process::cargo().args(["vendor", "--respect-source-config"]).current_dir(&download))?;
    let _ = fs::remove_dir_all(&patched);
    fs::rename(download.join("vendor/rquickjs-sys"), &patched)?;
    process::run(Command::new("patch").args(["-p1", "--input"]).arg(patch).current_dir(&patched))?;
    // Cargo does not watch the files in C.
    fs::File::open(patched.join("build.rs"))?.set_modified(std::time::SystemTime::now())?;
    Ok(fs::write(stamp, wanted)?)
}
