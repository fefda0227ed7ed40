//! The environment variables of the manifest.

pub fn variable(name: &str) -> Option<String> {
    wasip3::cli::environment::get_environment().into_iter().find(|(known, _)| known == name).map(|(_, value)| value.trim().to_owned())
}
