//! Manifest text to apps and back. Owns the way from YAML to the canonical form: read, lay overlays over, put variables in, merge `defaults`, hold against
//! the tables, build, check. All problems are reported together. Must never touch a file or a server: the caller brings the texts.

mod alternatives;
mod build;
mod check;
mod composition;
mod data;
mod document;
mod field_path;
mod finding;
mod host;
mod http_syntax;
mod job;
mod listen;
mod logins;
mod objects;
mod operation;
mod overlay;
mod places;
mod plain_http;
mod policies;
mod print;
mod resources;
mod rollout;
mod route_review;
mod schedules;
mod secret_keys;
mod temporary_paths;
mod upstream;
mod vars;
mod volumes;
mod walk;
mod warnings;
mod wording;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use document::Document;
pub use job::for_job;
pub use objects::{
    cluster_from_canonical, config_from_canonical, namespace_from_canonical, queue_from_canonical, secret_from_canonical,
    store_from_canonical, volume_from_canonical,
};
pub use places::Places;
pub use plain_http::plain_routes_of_secured_hosts;
pub use print::{
    cluster_to_value, config_to_value, config_to_yaml, namespace_to_value, namespace_to_yaml, queue_to_value, store_to_value, to_value,
    to_yaml, volume_to_value,
};
pub use resources::complete;
pub use route_review::{harmful_routes, open_below_guards_of};
pub use temporary_paths::{DATABASE_SUFFIXES, keeps_data_in_tmp};
pub use warnings::{open_secret, warnings, written_without_effect};
pub use wording::near;

use crate::{
    Code,
    app::App,
    limits,
    problem::{Problem, Problems},
    syntax::yaml,
};

/// A manifest file as the caller has it.
#[derive(Debug, Clone, Copy)]
pub struct File<'a> {
    /// What the user calls it; `-` for standard input.
    pub name: &'a str,
    /// Its text.
    pub text: &'a str,
}

/// What a file holds.
#[derive(Debug, Clone)]
pub struct Parsed {
    /// Its documents in order.
    pub documents: Vec<Document>,
    /// Where the fields of each document stand, in the same order.
    pub places: Vec<Places>,
    /// The variables its documents declare, so that the caller can reject a given one that is not declared.
    pub vars: BTreeSet<String>,
}

/// The documents of `text`, which the user calls `file`, with `vars` in place of `${var.NAME}`.
///
/// # Errors
/// Everything that is wrong with the text, in its order.
pub fn parse(text: &str, file: &str, vars: &BTreeMap<String, String>) -> Result<Vec<Document>, Problems> {
    parse_with_places(text, file, vars).map(|parsed| parsed.documents)
}

/// The same as [`parse`], with the places of all fields, so that a later problem with a field path can be shown in the user's file.
///
/// # Errors
/// Everything that is wrong with the text, in its order.
pub fn parse_with_places(text: &str, file: &str, vars: &BTreeMap<String, String>) -> Result<Parsed, Problems> {
    merge_overlay(File { name: file, text }, &[], vars)
}

/// The documents of `base` with `overlays` laid over them; see [`merge_overlays`].
///
/// # Errors
/// Everything that is wrong with the texts, in their order.
pub fn merge_overlay(base: File<'_>, overlays: &[File<'_>], vars: &BTreeMap<String, String>) -> Result<Parsed, Problems> {
    merge_overlays(&[base], overlays, vars)
}

/// The documents of all files of `bases` with `overlays` laid over them, first to last: maps are merged key by key, lists and values are replaced, and
/// an overlay's document goes to the document with its kind and name, in whichever file that is. Places lead to the file that set the field last;
/// [`Places::file`] names the file a document began in.
///
/// # Errors
/// Everything that is wrong with the texts, in their order, and an overlay's document that fits none or several.
pub fn merge_overlays(bases: &[File<'_>], overlays: &[File<'_>], vars: &BTreeMap<String, String>) -> Result<Parsed, Problems> {
    merge_with_file_vars(bases, overlays, vars, &BTreeMap::new())
}

/// The variables of single files, by the name of the file.
pub type FileVars = BTreeMap<String, BTreeMap<String, String>>;

/// As [`merge_overlays`]. A document that begins in a file of `own` gets the variables of that file in place of `vars`.
///
/// # Errors
/// Those of [`merge_overlays`].
pub fn merge_with_file_vars(
    bases: &[File<'_>],
    overlays: &[File<'_>],
    vars: &BTreeMap<String, String>,
    own: &FileVars,
) -> Result<Parsed, Problems> {
    let (mut trees, mut problems) = (Vec::new(), Vec::new());
    for file in bases {
        let read = yaml::read(file.text, file.name);
        if read.documents.is_empty() && read.problems.is_empty() {
            let problem = Problem::new(Code::E0101, format!("{} contains no document", file.name));
            problems.push(problem.help("a manifest starts with   apiVersion: shoal.dev/v1"));
        }
        trees.extend(read.documents);
        problems.extend(read.problems);
    }
    let whole = problems.is_empty();
    let mut trees: Vec<_> = trees.into_iter().map(overlay::Layered::new).collect();
    for file in overlays {
        let over = yaml::read(file.text, file.name);
        problems.extend(over.problems);
        // A document that could not be read might be the one an overlay is for.
        let mut homeless = Vec::new();
        overlay::merge(&mut trees, over.documents, &mut homeless);
        problems.extend(homeless.into_iter().filter(|_| whole));
    }
    let files: Vec<&str> = bases.iter().chain(overlays).map(|file| file.name).collect();
    finish(trees, &files, vars, own, problems)
}

/// Whether the table's default of `field` is a value of its shape.
#[cfg(test)]
pub(crate) fn has_default(field: &'static crate::kinds::shape::Field) -> bool {
    walk::default_of(field).is_some()
}

fn finish(
    trees: Vec<overlay::Layered>,
    files: &[&str],
    vars: &BTreeMap<String, String>,
    own: &FileVars,
    mut problems: Vec<Problem>,
) -> Result<Parsed, Problems> {
    let mut parsed = Parsed { documents: Vec::new(), places: Vec::new(), vars: BTreeSet::new() };
    let mut names = BTreeMap::new();
    for overlay::Layered { mut tree, replacements } in trees {
        let vars = if own.is_empty() { vars } else { own.get(Places::of(&tree).file()).unwrap_or(vars) };
        problems.extend(replacements.into_iter().flat_map(|replacement| replacement.dropped_protections(vars)));
        let outcome = document::read(&mut tree, vars, &mut problems);
        parsed.vars.extend(outcome.vars);
        if let Some(document) = outcome.asked {
            let places = Places::of(&tree);
            let span = places.span("metadata.name");
            if let Some(other) = names.insert((document.name_scope(), document.id()), span.clone()) {
                let message = format!("the {} `{}` is defined twice", document.kind(), document.id());
                let label = other.map(|other| format!("also named at {}:{}", other.file, other.line)).unwrap_or_default();
                let problem = Problem::new(Code::E0104, message).at("metadata.name").label(label).span(span);
                problems.push(problem.help("give one of them another name"));
            }
            parsed.documents.push(document);
            parsed.places.push(places);
        }
    }
    // Whole-file problems first, then in the order of the files and in them.
    let file = |name: &str| files.iter().position(|file| *file == name);
    problems.sort_by_key(|problem| problem.span.as_ref().map(|span| (file(&span.file), span.line, span.column)));
    let cut = problems.len().saturating_sub(limits::PROBLEMS_MAX);
    if cut > 0 {
        problems.truncate(limits::PROBLEMS_MAX);
        problems.push(Problem::new(Code::E0108, format!("{cut} more problems are not shown")).help("fix the problems above first"));
    }
    Problems(problems).into_result(parsed)
}

/// The app in canonical JSON, as [`to_value`] or serde write it, held against the same rules as a manifest. For the server, which reads no YAML.
///
/// # Errors
/// Everything that is wrong with it; the paths are those of the manifest.
pub fn from_canonical(value: serde_json::Value) -> Result<App, Problems> {
    let app: App = serde_json::from_value(value).map_err(|error| {
        let message = format!("the body is not an App in canonical form: {error}");
        Problems::from(
            Problem::new(Code::E0103, message).help("send what `shoal apply` sends: every default filled in, quantities as numbers"),
        )
    })?;
    Problems(check::canonical(&app)).into_result(app)
}
