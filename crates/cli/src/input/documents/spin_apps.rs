//! Turns the Spin apps among the files of a command into manifests, and finds their variables where Spin does.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use model::{manifest::FileVars, object::ValueSource, syntax::text};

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
    /// The `.env` of an app is for that app alone.
    pub(super) vars: FileVars,
    /// By file, the values of its Secret.
    secrets: BTreeMap<String, BTreeMap<String, (String, spin::Origin)>>,
}

impl SpinApps {
    /// Replaces name and text of each Spin app in `files`. `origins` says where each `given` variable is from.
    pub(super) fn convert(
        files: &mut [(String, String)],
        given: &BTreeMap<String, String>,
        origins: &BTreeMap<String, String>,
    ) -> Result<Self, Failure> {
        let mut apps = Self::default();
        for (name, text) in files.iter_mut().filter(|(name, _)| spin::is_manifest(Path::new(name))) {
            let converted = spin::convert(Path::new(name), text)?;
            let mut dotenv = BTreeMap::new();
            let path = Path::new(name).with_file_name(".env");
            let bytes = std::fs::read(&path).ok().filter(|_| !converted.variables.is_empty());
            if let Some(bytes) = bytes {
                let text = text::decode(bytes).map_err(|error| Failure::from_problem(error.problem(&path.to_string_lossy())))?;
                var_file::parse(&text, &mut dotenv, &|name| std::env::var(name).ok()).map_err(|fault| {
                    Failure::new(Exit::Error, format!("{}:{}: {}", path.display(), fault.line, fault.message), fault.help)
                })?;
            }
            let (mut own, mut own_origins) = (BTreeMap::new(), BTreeMap::new());
            for variable in converted.variables.keys() {
                let key = spin::environment_name(variable);
                let found = [variable, &key].into_iter().find_map(|name| given.get(name).cloned().zip(origins.get(name).cloned()));
                let found = found.or_else(|| Some((std::env::var(&key).ok()?, format!("the environment variable {key}"))));
                if let Some((value, origin)) = found.or_else(|| Some((dotenv.remove(&key)?, path.display().to_string()))) {
                    own.insert(variable.clone(), value);
                    own_origins.insert(variable.clone(), origin);
                }
            }
            let converted = if own.is_empty() { converted } else { spin::convert_with(Path::new(name), text, &own)? };
            name.push_str(CONVERTED);
            let values = converted.secret_values(&own).map_err(|problem| Failure::from_problem(*problem))?;
            let values = values.into_iter().map(|(key, value)| (key.clone(), (value, converted.origin_of(&key, &own_origins))));
            apps.secrets.insert(name.clone(), values.collect());
            apps.vars.insert(name.clone(), own.into_iter().chain(given.clone()).collect());
            apps.variables.extend(converted.variables.into_keys());
            apps.notes.extend(converted.notes);
            *text = converted.manifest;
        }
        Ok(apps)
    }

    /// The value for `key` of the Secret in `file` with its origin, unless an overlay has replaced what was generated for it.
    pub(super) fn secret_value(&self, file: &str, key: &str, given: &ValueSource) -> Option<&(String, spin::Origin)> {
        self.secrets.get(file)?.get(key).filter(|_| *given == ValueSource::Env { from_env: spin::environment_name(key) })
    }
}
