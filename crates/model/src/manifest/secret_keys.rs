//! YAML reads a part of an unquoted value as a key: `{password: ab,cd}` has the key `cd`. Problems with a Secret must not quote such keys.

use super::{field_path::join, objects::is_data_key, wording::object};
use crate::{problem::Problem, syntax::tree::Node};

const FIELDS: [&str; 6] = ["spec", "type", "data", "fromFile", "fromEnv", "<<"];

const HELP: &str = "an entry of `spec.data` is   KEY: \"VALUE\"   with quotes,   KEY: {fromFile: ./FILE}   or   KEY: {fromEnv: VARIABLE}\n\
                    a key has only letters, digits, `-`, `_` and `.`";

/// Rewrites `problem` if it is about a key below `node` that may be a part of a value. `node` stands at `path` in a Secret.
pub(super) fn conceal(problem: &mut Problem, node: &Node, path: &str) {
    for entry in node.entries() {
        let own = join(path, &entry.key);
        let is_inside = problem.path.strip_prefix(&own).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']));
        if !is_inside || own == "metadata" {
            continue;
        }
        let fault = match entry.key.as_str() {
            key if FIELDS.contains(&key) => None,
            _ if path.starts_with("spec.data.") => Some("an unknown field"),
            key if !is_data_key(key) => Some("an invalid key"),
            _ => entry.node.is_null().then_some("a key without a value"),
        };
        let Some(fault) = fault else {
            conceal(problem, &entry.node, &own);
            continue;
        };
        let owner = if path.is_empty() { "the Secret".to_owned() } else { object(path) };
        (problem.message, problem.label) = (format!("{owner} has {fault}"), String::new());
        (problem.path, problem.help) = (path.to_owned(), HELP.to_owned());
        return;
    }
}
