//! Turns the Spin apps among the files of a command into manifests, and finds their variables where Spin does.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use model::{manifest::Document, object::ValueSource};

use super::var_file;
use crate::{
    failure::{Exit, Failure},
    spin,
};

/// Follows the name of the file in messages, whose lines are those that `shoal convert` prints.
pub(super) const CONVERTED: &str = " (converted)";

#[derive(Default)]
pub(super) struct SpinApps {
    pub(super) variables: BTreeSet<String>,
    pub(super) notes: Vec<String>,
    /// By file, the values of its Secret.
    secrets: BTreeMap<String, BTreeMap<String, String>>,
}

impl SpinApps {
    /// Replaces name and text of each Spin app in `files`. Adds to `vars` what the environment or the app's `.env` has.
    pub(super) fn convert(files: &mut [(String, String)], vars: &mut BTreeMap<String, String>) -> Result<Self, Failure> {
        let mut apps = Self::default();
        for (name, text) in files.iter_mut().filter(|(name, _)| spin::is_manifest(Path::new(name))) {
            let converted = spin::convert(Path::new(name), text)?;
            let mut dotenv = BTreeMap::new();
            let path = Path::new(name).with_file_name(".env");
            let bytes = std::fs::read(&path).ok().filter(|_| !converted.variables.is_empty());
            if let Some(text) = bytes.and_then(|bytes| model::text::decode(bytes).ok()) {
                var_file::parse(&text, &mut dotenv, &|name| std::env::var(name).ok()).map_err(|fault| {
                    Failure::new(Exit::Error, format!("{}:{}: {}", path.display(), fault.line, fault.message), fault.help)
                })?;
            }
            for variable in converted.variables.keys() {
                let key = spin::environment_name(variable);
                let given = vars.get(variable).or_else(|| vars.get(&key)).cloned();
                let value = given.or_else(|| std::env::var(&key).ok()).or_else(|| dotenv.remove(&key));
                vars.extend(value.map(|value| (variable.clone(), value)));
            }
            name.push_str(CONVERTED);
            apps.secrets.insert(name.clone(), converted.secret_values(vars).map_err(|problem| Failure::from_problem(*problem))?);
            apps.variables.extend(converted.variables.into_keys());
            apps.notes.extend(converted.notes);
            *text = converted.manifest;
        }
        Ok(apps)
    }

    /// Gives the Secret of a Spin app its values, but for those that an overlay has replaced.
    pub(super) fn fill_secret(&self, file: &str, document: &mut Document) {
        let (Some(values), Document::Secret(secret)) = (self.secrets.get(file), document) else { return };
        for (key, value) in values {
            let generated = ValueSource::Env { from_env: spin::environment_name(key) };
            secret
                .spec
                .data
                .get_mut(key)
                .filter(|given| **given == generated)
                .into_iter()
                .for_each(|given| *given = ValueSource::Text(value.clone()));
        }
    }
}
