//! What users give to a command: manifests, the files that they name, object names and answers to prompts.

pub mod artifact;
mod build_outputs;
mod build_record;
pub mod builds;
pub mod confirm;
pub mod desired_objects;
mod docker_rules;
pub mod documents;
mod file_error;
mod files;
mod foreign_settings;
mod ignore_rules;
pub mod manifests;
pub mod output_scan;
pub mod private_files;
pub mod project_files;
pub mod prompt_secret;
mod read_values;
pub mod remote;
mod site_cache;
mod site_directory;
pub mod sources;
pub mod static_site;
pub mod target;
pub mod temporary_app;
pub mod watch_list;
