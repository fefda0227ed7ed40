//! What users give to a command: manifests, the files that they name, object names and answers to prompts.

pub mod artifact;
pub mod builds;
pub mod confirm;
pub mod desired_objects;
pub mod documents;
mod files;
pub mod manifests;
pub mod prompt_secret;
mod read_values;
pub mod remote;
mod site_directory;
pub mod sources;
pub mod static_site;
pub mod target;
pub mod temporary_app;
