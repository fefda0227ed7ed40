//! Finds an engine archive, reads or downloads it, and checks its digest.

use std::{
    env,
    fs::{self, File},
    io::Read as _,
    path::PathBuf,
};

use anyhow::Context as _;
use model::{
    id::Digest,
    remote::{Remote, is_remote},
};

use super::{archive::BYTES_MAX, engine::Engine, recipe::Recipe, store::Store};
use crate::{
    error::Error,
    progress::{Download, Progress},
};

/// Names the archive that `shoal componentize` installs before it builds an engine.
const VARIABLE: &str = "SHOAL_ENGINES";

/// Relative to the directory of the binary: in the unpacked release archive, and after its `install.sh`.
const SHIPPED_ARCHIVES: [&str; 2] = ["engines.tar.gz", "../share/shoal/engines.tar.gz"];

const SOURCE_HELP: &str = "name the engine archive as FILE or https://HOST/FILE, or build the engines with `shoal engines build`";

/// Installs the archive `source`: a file or a URL, optionally followed by `@sha256:DIGEST`. Returns its engines.
pub async fn install(store: &Store, source: &str, download: Download<'_>) -> Result<Vec<Engine>, Error> {
    if is_remote(source) {
        let remote = source.parse::<Remote>().map_err(|error| Error::usage(error.to_string(), SOURCE_HELP))?;
        if matches!(remote, Remote::Oci(_)) {
            return Err(Error::usage("engines cannot be installed from an OCI registry", SOURCE_HELP));
        }
        let fetched = registry::fetch(&remote, BYTES_MAX, download).await.map_err(|problem| anyhow::Error::new(*problem))?;
        return store.unpack(&fetched.bytes, "the download");
    }
    let (path, expected) = source.rsplit_once("@sha256:").map_or((source, None), |(path, digest)| (path, Some(digest)));
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| Error::new(format!("cannot read the engine archive {path}: {error}"), SOURCE_HELP))?;
    let digest = Digest::of(&bytes);
    if expected.is_some_and(|expected| !expected.eq_ignore_ascii_case(&digest.hex())) {
        let help = "download the archive again, or correct the digest after `@`";
        return Err(Error::new(format!("{path} does not match the digest: its digest is {digest}"), help));
    }
    store.unpack(&bytes, path)
}

/// Installs the archive that the environment names, or else the archive that was shipped with the binary.
pub async fn install_default(store: &Store, progress: Progress<'_>, download: Download<'_>) -> Result<(), Error> {
    if let Some(source) = env::var_os(VARIABLE).filter(|source| !source.is_empty()) {
        return install_once(store, &source.to_string_lossy(), VARIABLE, progress, download).await;
    }
    let Some(shipped) = shipped_archive() else { return Ok(()) };
    let shipped = shipped.to_string_lossy();
    // The user has not asked for this archive, and may have replaced the binary beside it.
    if let Err(error) = install_once(store, &shipped, &shipped, progress, download).await {
        progress(&format!("warning: {error}"));
    }
    Ok(())
}

/// Records the engines of `source`, so that later builds read the archive only if an engine is missing or the file has changed.
async fn install_once(store: &Store, source: &str, shown: &str, progress: Progress<'_>, download: Download<'_>) -> Result<(), Error> {
    let modified = fs::metadata(source).and_then(|file| file.modified()).ok();
    let key = Digest::of(format!("{source} {modified:?} {:?}", Recipe::ALL.map(Recipe::directory)).as_bytes());
    let record = store.root.join(format!("installed-{}", key.short()));
    let recorded = fs::read(&record).ok().and_then(|text| serde_json::from_slice::<Vec<String>>(&text).ok());
    if recorded.is_some_and(|paths| paths.iter().all(|path| store.root.join(path).is_dir())) {
        return Ok(());
    }
    progress(&format!("installing the engines from {shown}"));
    let paths: serde_json::Value = install(store, source, download).await?.iter().map(Engine::path).collect();
    Ok(fs::write(&record, paths.to_string()).with_context(|| format!("writing {}", record.display()))?)
}

fn shipped_archive() -> Option<PathBuf> {
    let binary = env::current_exe().and_then(fs::canonicalize).ok()?;
    SHIPPED_ARCHIVES.iter().find_map(|path| binary.with_file_name(path).canonicalize().ok())
}
