//! Spin apps: `spin.toml` of version 2 as a manifest with an App, a Store and a Secret.
//!
//! Start with [`convert`]. `translation` has the app and `component` its parts; [`registry_app`] fetches one that was pushed.

mod component;
mod dependencies;
mod files;
pub mod registry_app;
#[cfg(test)]
mod tests;
mod translation;
mod variables;

use std::{collections::BTreeMap, path::Path};

use model::{
    Code,
    problem::{Problem, Problems},
};

pub use self::{
    translation::{Converted, Origin},
    variables::environment_name,
};
use crate::failure::Failure;

/// The manifest that is used when none is named and there is no `app.yaml`.
pub const MANIFEST: &str = "spin.toml";

/// Whether `path` names the manifest of a Spin app.
pub fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("toml"))
}

/// Converts `text`, the file `path`.
///
/// # Errors
/// E0101 for a file that is not TOML, and E0215 for every field that cannot work.
pub fn convert(path: &Path, text: &str) -> Result<Converted, Failure> {
    convert_with(path, text, &BTreeMap::new())
}

/// As [`convert`], with the `values` of variables: an allowed host that they leave empty is none.
///
/// # Errors
/// Those of [`convert`].
pub fn convert_with(path: &Path, text: &str, values: &BTreeMap<String, String>) -> Result<Converted, Failure> {
    let app: serde_json::Value = toml::from_str(text).map_err(|error| {
        let line = error.span().and_then(|span| text.get(..span.start)).map_or(1, |before| before.matches('\n').count() + 1);
        Failure::from_problem(Problem::new(Code::E0101, format!("{}:{line}: {}", path.display(), error.message())))
    })?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    translation::translate(&app, directory, values).map_err(|problems| {
        let in_file = |problem: Problem| Problem { message: format!("{}: {}", path.display(), problem.message), ..problem };
        Failure::from_problems(Problems(problems.into_iter().map(in_file).collect()), BTreeMap::new())
    })
}
