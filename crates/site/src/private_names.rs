//! The names of key stores and variable files, whose contents cannot be recognized.

const EXTENSIONS: [&str; 9] = ["env", "jks", "key", "keystore", "p12", "pfx", "ppk", "tfstate", "tfvars"];

/// With the extension of a file of settings.
const STEMS: [&str; 2] = ["secrets", "credentials"];
const SETTINGS_EXTENSIONS: [&str; 5] = ["ini", "json", "toml", "yaml", "yml"];

/// What editors and people append to the name of a copy.
const COPY_SUFFIXES: [&str; 7] = ["~", ".bak", ".backup", ".old", ".orig", ".save", ".swp"];

/// Whether the file at `path` has such a name, or is a copy of such a file.
pub fn has_private_name(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default().to_lowercase();
    let original = COPY_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(&name);
    let is_for_environment = ["env.prod", "env.production", "env.staging", "env.local"].iter().any(|end| original.ends_with(end));
    let (stem, extension) = original.rsplit_once('.').unwrap_or_default();
    let has_secrets = (STEMS.contains(&stem) || stem.starts_with("client_secret")) && SETTINGS_EXTENSIONS.contains(&extension);
    is_for_environment || has_secrets || EXTENSIONS.contains(&extension)
}
