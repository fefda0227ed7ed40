//! The variables that a project declares in env files, and their stand-ins in a trial.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::{dockerfile::has_secret_name, project::read_text};
use crate::{input::documents::var_file, needs::is_variable_name};

/// These files are meant to be published, so their values are no secrets.
const EXAMPLE_FILES: [&str; 4] = [".env.example", ".env.sample", ".env.template", ".env.dist"];

/// The node decides where a program listens.
const OF_THE_NODE: [&str; 3] = ["PORT", "HOST", "HOSTNAME"];

/// Never resolves (RFC 6761).
pub const STAND_IN_HOST: &str = "stand-in.invalid";

/// The names in `.env`, which a sandbox does not have, and in its examples.
pub fn declared(directory: &Path) -> BTreeSet<String> {
    read(directory, &[".env"]).into_keys().chain(read(directory, &EXAMPLE_FILES).into_keys()).collect()
}

/// The secrets in `.env`. Without them, a program that starts may have fallen back to a default.
pub fn local_secrets(directory: &Path) -> impl Iterator<Item = String> {
    read(directory, &[".env"]).into_iter().filter(|(name, value)| !value.is_empty() && has_secret_name(name)).map(|(name, _)| name)
}

/// A value that lets the trial go on. It never comes from `.env`.
pub fn stand_in(directory: &Path, name: &str) -> String {
    let example = read(directory, &EXAMPLE_FILES).remove(name).filter(|value| !value.is_empty() && !value.contains("/tmp/"));
    example.unwrap_or_else(|| match name.rsplit('_').next() {
        Some("URL" | "URI") => format!("https://{STAND_IN_HOST}/"),
        Some("HOST") => STAND_IN_HOST.to_owned(),
        Some("PORT") => "8080".to_owned(),
        // Programs often demand a length of their keys.
        _ => "stand-in".repeat(4),
    })
}

/// The lines after one that cannot be read are left to the trial.
fn read(directory: &Path, files: &[&str]) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for text in files.iter().filter_map(|file| read_text(directory.join(file)).ok()) {
        let _ = var_file::parse(&text, &mut found, &|_| None);
    }
    found.retain(|name, _| is_variable_name(name) && !OF_THE_NODE.contains(&name.as_str()));
    found
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_stand_in_comes_from_the_example_and_never_from_the_real_file() {
        let project = tempfile::tempdir().unwrap();
        fs::write(project.path().join(".env"), "API_KEY=real\nMODE=real\nPORT=1").unwrap();
        fs::write(project.path().join(".env.example"), "\u{feff}MODE=live\r\nAPI_URL=\r\n").unwrap();
        let values = declared(project.path()).into_iter().map(|name| format!("{name}={}", stand_in(project.path(), &name)));
        assert_eq!(
            values.collect::<Vec<_>>(),
            ["API_KEY=stand-instand-instand-instand-in", "API_URL=https://stand-in.invalid/", "MODE=live"]
        );
    }
}
