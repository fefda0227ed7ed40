//! Decides what a copy may replace, in both directions. A copy deletes only what the user has named.

use std::collections::{BTreeMap, BTreeSet};

use model::data_parts::counted;

use crate::failure::{Exit, Failure};

/// A path below the destination directory, and whether it is a directory.
pub(super) type Listed = (String, bool);

/// What a copy does to the entries of one directory.
#[derive(Clone)]
pub(super) struct Replacement {
    /// What the copy brings.
    new: BTreeMap<String, bool>,
    /// The names in the directory that disappear, each with everything below it.
    pub(super) names: BTreeSet<String>,
    consent: Consent,
}

/// What the command line allows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Consent {
    /// `--replace`.
    pub(super) may_replace: bool,
    /// Not for `DIR/.`, with which `cp` deletes nothing, nor for a directory whose name the user has not written.
    pub(super) may_delete: bool,
}

impl Replacement {
    pub(super) fn new(new: impl IntoIterator<Item = Listed>, consent: Consent) -> Self {
        let mut new: BTreeMap<_, _> = new.into_iter().collect();
        // An archive need not list its directories.
        let parents: BTreeSet<String> = new.keys().filter_map(|path| Some(path.split_once('/')?.0.to_owned())).collect();
        new.extend(parents.into_iter().map(|name| (name, true)));
        Self { names: new.keys().filter(|path| !path.contains('/')).cloned().collect(), new, consent }
    }

    pub(super) fn replaces(&self, path: &str) -> bool {
        self.names.contains(path.split('/').next().unwrap_or_default())
    }

    /// `shown` gives a path as the user would write it. `alternative` is what they can do instead of adding `--replace` at once.
    pub(super) fn check(&self, existing: &[Listed], shown: impl Fn(&str) -> String, alternative: &str) -> Result<(), Failure> {
        let refuse = |message: String, help: &str| Err(Failure::new(Exit::Conflict, message, help));
        let is_other_kind = |(path, is_directory): &&Listed| !path.contains('/') && self.new.get(path) == Some(&!is_directory);
        if let Some((path, is_directory)) = existing.iter().find(is_other_kind) {
            let (old, new) = if *is_directory { ("directory", "file") } else { ("file", "directory") };
            return refuse(format!("{} is a {old}, and cannot be replaced by a {new}", shown(path)), "name another destination");
        }
        let files = existing.iter().filter(|(path, is_directory)| !is_directory && self.replaces(path)).map(|(path, _)| path);
        let (overwritten, deleted): (Vec<_>, Vec<_>) = files.partition(|path| self.new.get(*path) == Some(&false));
        let losses = deleted.first().map(|path| match deleted.len() - 1 {
            0 => shown(path),
            others => format!("{} and {}", shown(path), counted(Some(others as u64), "other file")),
        });
        if let Some(losses) = losses.as_ref().filter(|_| !self.consent.may_delete) {
            let help = "name a new directory as the destination, or copy the entries of the source one by one";
            return refuse(format!("the copy would delete {losses}, which the source does not have"), help);
        }
        let Some(path) = overwritten.first().or(deleted.first()).filter(|_| !self.consent.may_replace) else { return Ok(()) };
        let effect = losses.map(|losses| format!(", which deletes {losses}")).unwrap_or_default();
        refuse(format!("{} exists, and would be replaced", shown(path)), &format!("add --replace{effect}; {alternative}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_deletes_only_what_is_named_and_keeps_the_kind_of_an_entry() {
        let listed = |paths: &str| -> Vec<Listed> {
            paths.split_whitespace().map(|path| (path.trim_end_matches('/').to_owned(), path.ends_with('/'))).collect()
        };
        for (new, existing, may_replace, may_delete, expected) in [
            ("a/ a/x", "b/ b/x", false, false, ""),
            ("a/ a/x", "a/", false, false, ""),
            ("a/ a/x", "a/ a/x", false, true, "add --replace; or else"),
            ("a/ a/x", "a/ a/x", true, false, ""),
            ("a/ a/x", "a/ a/x a/y a/z", false, true, "add --replace, which deletes a/y and 1 other file; or else"),
            ("a/ a/x", "a/ a/y", true, true, ""),
            ("a/ a/x", "a/ a/y", true, false, "would delete a/y, which"),
            ("a/ a/x", "a/ a/y", false, false, "would delete a/y, which"),
            ("a/ a/x/", "a/ a/x", true, false, "would delete a/x, which"),
            ("a", "a/ a/x", true, true, "a is a directory, and cannot be replaced by a file"),
            ("a/x", "a", true, true, "a is a file, and cannot be replaced by a directory"),
        ] {
            let checked =
                Replacement::new(listed(new), Consent { may_replace, may_delete }).check(&listed(existing), str::to_owned, "or else");
            let said = checked.err().map(|failure| failure.render(false)).unwrap_or_default();
            assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{new} over {existing}: {said}");
        }
    }
}
