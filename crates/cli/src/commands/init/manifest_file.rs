//! The app.yaml that `init` writes. Never overwrites a file, or an edit that the user has made meanwhile.

use std::{fs, io::Write as _, path::Path};

use anyhow::{Context as _, ensure};

use crate::{
    commands::schema,
    failure::{Exit, Failure},
};

pub const MANIFEST: &str = "app.yaml";

pub struct ManifestFile {
    written: String,
}

impl ManifestFile {
    pub fn refuse_existing() -> Result<(), Failure> {
        let help = "rename or remove it, and run `shoal init` again";
        let exists = Path::new(MANIFEST).symlink_metadata().is_ok();
        if exists { Err(Failure::new(Exit::Error, format!("{MANIFEST} exists, so nothing was written"), help)) } else { Ok(()) }
    }

    /// The file of an earlier `init`, if it is still `manifest`.
    pub fn unchanged(manifest: &str) -> Option<Self> {
        let written = schema::with_editor_comment(manifest);
        fs::read(MANIFEST).is_ok_and(|bytes| bytes == written.as_bytes()).then_some(Self { written })
    }

    /// Also writes the schema for editors.
    pub fn create(manifest: &str) -> anyhow::Result<Self> {
        let written = schema::with_editor_comment(manifest);
        create(MANIFEST, &written)?;
        if Path::new(schema::PROJECT_FILE).symlink_metadata().is_err() {
            create(schema::PROJECT_FILE, &schema::text())?;
        }
        Ok(Self { written })
    }

    pub fn replace(&mut self, manifest: &str) -> anyhow::Result<()> {
        let text = schema::with_editor_comment(manifest);
        if text != self.written {
            let is_unchanged = fs::read(MANIFEST).is_ok_and(|bytes| bytes == self.written.as_bytes());
            ensure!(is_unchanged, "{MANIFEST} was edited during the trial, so the trial has ended; continue with `shoal dev`");
            fs::write(MANIFEST, &text).with_context(|| format!("writing {MANIFEST}"))?;
            self.written = text;
        }
        Ok(())
    }
}

fn create(path: &str, text: &str) -> anyhow::Result<()> {
    fs::File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| format!("writing {path}"))
}
