//! Resolves `fromFile` and `fromEnv` of Configs and Secrets into texts before they are sent. Errors never contain a
//! value.

use model::{
    Code,
    id::Name,
    kinds::Kind,
    limits::{CONFIG_VALUE_BYTES_MAX, SECRET_BYTES_MAX},
    manifest::Document,
    object::{SecretType, ValueSource},
    problem::Problem,
};

use super::{
    documents::{Documents, LoadedObject},
    files,
};
use crate::failure::Failure;

/// # Errors
/// E0207 for each value that cannot be read, and for each value of a Secret that is empty by accident, located in the manifest.
pub fn read(documents: &mut Documents) -> Result<(), Failure> {
    let mut problems = empty_secret_variables(documents);
    for (number, object) in documents.objects.iter_mut().enumerate() {
        let LoadedObject { document, directory, .. } = object;
        let drops_line_end = matches!(document, Document::Secret(secret) if secret.spec.kind != SecretType::Tls);
        let (kind, name, bytes_max) = match document {
            Document::Config(config) => (Kind::Config, config.metadata.name.clone(), CONFIG_VALUE_BYTES_MAX),
            Document::Secret(secret) => (Kind::Secret, secret.metadata.name.clone(), SECRET_BYTES_MAX),
            Document::App(_)
            | Document::Store(_)
            | Document::Queue(_)
            | Document::Volume(_)
            | Document::Namespace(_)
            | Document::Cluster(_) => continue,
        };
        let data = match document {
            Document::Config(config) => &mut config.spec.data,
            Document::Secret(secret) => &mut secret.spec.data,
            Document::App(_)
            | Document::Store(_)
            | Document::Queue(_)
            | Document::Volume(_)
            | Document::Namespace(_)
            | Document::Cluster(_) => continue,
        };
        for (key, given) in data {
            let read = match given {
                ValueSource::Text(_) | ValueSource::Missing {} => continue,
                ValueSource::File { from_file } => {
                    files::read_text(from_file, directory, bytes_max).map(|text| if drops_line_end { strip_line_end(text) } else { text })
                }
                ValueSource::Env { from_env } => read_env(from_env),
            };
            match read {
                Ok(text) if text.is_empty() && kind == Kind::Secret => problems.push((number, empty_secret(&name, key, "its source"))),
                Ok(text) => *given = ValueSource::Text(text),
                Err((why, help)) => {
                    let problem = Problem::new(Code::E0207, format!("the value `{key}` of the {kind} `{name}`: {why}"));
                    problems.push((number, problem.at(format!("spec.data.{key}")).label("cannot be read").help(help)));
                }
            }
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(documents.failure(problems)) }
}

/// The secret variables of Spin apps that were given an empty value. A default is written in the manifest, so it may be empty.
fn empty_secret_variables(documents: &Documents) -> Vec<(usize, Problem)> {
    let mut problems = Vec::new();
    for (number, object) in documents.objects.iter().enumerate().filter(|(_, object)| object.is_of_spin()) {
        let Document::Secret(secret) = &object.document else { continue };
        let is_default = |key: &String| documents.defaulted.iter().any(|(other, _)| other.secret == secret.id() && other.key == *key);
        let empty =
            secret.spec.data.iter().filter(|(key, given)| matches!(given, ValueSource::Text(text) if text.is_empty()) && !is_default(key));
        let help = "give the variable a value; if it is meant to be empty, declare it with   default = \"\"   and do not pass it";
        problems.extend(empty.map(|(key, _)| (number, empty_secret(&secret.metadata.name, key, "its variable").help(help))));
    }
    problems
}

/// A pipeline that lacks a secret usually gets an empty text instead of an error.
fn empty_secret(secret: &Name, key: &str, source: &str) -> Problem {
    let problem = Problem::new(Code::E0207, format!("the value `{key}` of the {} `{secret}`: {source} is empty", Kind::Secret));
    problem
        .at(format!("spec.data.{key}"))
        .label("empty")
        .help(format!("provide the value; if it is meant to be empty, write   {key}: \"\""))
}

/// Strips the line end that editors and `echo` append to a password, as `shoal secret set` does. PEM files keep theirs.
fn strip_line_end(mut text: String) -> String {
    if !text.starts_with("-----BEGIN ") {
        for end in ['\n', '\r'] {
            if text.ends_with(end) {
                text.pop();
            }
        }
    }
    text
}

fn read_env(name: &str) -> Result<String, (String, &'static str)> {
    match std::env::var(name) {
        Ok(text) => Ok(text),
        Err(std::env::VarError::NotPresent) => Err((format!("there is no environment variable {name}"), "set it where `shoal` runs")),
        Err(std::env::VarError::NotUnicode(_)) => Err((format!("the environment variable {name} is not UTF-8"), "put it into a file")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::documents::FileArgs;

    fn load(manifest: &str) -> (tempfile::TempDir, Documents) {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a.yaml");
        std::fs::write(&path, manifest).expect("written");
        let documents = Documents::load(&FileArgs::single(path), None).expect("a valid manifest");
        (directory, documents)
    }

    const SECRET: &str = "apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {name: db}\nspec: {data: {password: {fromFile: FILE}}}\n";

    #[test]
    fn reads_value_from_file() {
        let (directory, mut documents) = load(&SECRET.replace("FILE", "./password"));
        std::fs::write(directory.path().join("password"), "hunter2").expect("written");
        read(&mut documents).expect("readable");
        assert_eq!(documents.canonical()[0]["spec"]["data"]["password"], "hunter2");
        assert!(!format!("{documents:?}").contains("hunter2"), "a value is not shown");
    }

    #[test]
    fn strips_final_line_end_of_secrets() {
        let config = SECRET.replace("kind: Secret", "kind: Config");
        let tls =
            SECRET.replace("spec: {", "spec: {type: tls, ").replace("password: {fromFile: FILE}", "tls.crt: {fromFile: FILE}, tls.key: k");
        for (manifest, key, text, expected) in [
            (SECRET, "password", "open-sesame\n", "open-sesame"),
            (SECRET, "password", "open-sesame\r\n", "open-sesame"),
            (SECRET, "password", "two\nlines\n\n", "two\nlines\n"),
            (SECRET, "password", "open-sesame\r", "open-sesame"),
            (SECRET, "password", "none", "none"),
            (SECRET, "password", "-----BEGIN OPENSSH PRIVATE KEY-----\n", "-----BEGIN OPENSSH PRIVATE KEY-----\n"),
            (&tls, "tls.crt", "chain\n", "chain\n"),
            (&config, "password", "banner\n", "banner\n"),
        ] {
            let (directory, mut documents) = load(&manifest.replace("FILE", "./value"));
            std::fs::write(directory.path().join("value"), text).expect("written");
            read(&mut documents).expect("readable");
            assert_eq!(documents.canonical()[0]["spec"]["data"][key], expected, "{text:?} of {manifest}");
        }
    }

    #[test]
    fn an_empty_secret_must_be_written_out() {
        let (of_file, config) = (SECRET.replace("FILE", "./empty"), SECRET.replace("FILE", "./empty").replace("Secret", "Config"));
        for (manifest, is_refused) in [(of_file, true), (config, false), (SECRET.replace("{fromFile: FILE}", "''"), false)] {
            let (directory, mut documents) = load(&manifest);
            std::fs::write(directory.path().join("empty"), "\n").expect("written");
            let refusal = read(&mut documents).err().map(|failure| failure.render(false).contains("is empty"));
            assert_eq!(refusal, is_refused.then_some(true), "{manifest}");
        }
    }

    #[test]
    fn a_secret_variable_of_spin_is_empty_only_by_its_default() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("spin.toml");
        let manifest = r#"spin_manifest_version = 2
            application.name = "shop"
            variables.token = { default = "", secret = true }
            trigger.http = [{ route = "/...", component = "web" }]
            component.web = { source = "a.wasm", variables = { key = "{{ token }}" } }"#;
        std::fs::write(&path, manifest).expect("written");
        for (vars, is_refused) in [(vec![], false), (vec!["token=a".to_owned()], false), (vec!["token=".to_owned()], true)] {
            let mut documents = Documents::load(&FileArgs { vars, ..FileArgs::single(path.clone()) }, None).expect("a valid app");
            assert_eq!(read(&mut documents).is_err(), is_refused);
        }
    }

    #[test]
    fn rejects_missing_files_and_files_outside_the_directory() {
        for (file, expected) in [("./nothing", "nothing"), ("/etc/hostname", "is outside the manifest's directory")] {
            let (_directory, mut documents) = load(&SECRET.replace("FILE", file));
            let message = read(&mut documents).expect_err("unreadable").render(false);
            assert!(message.contains("E0207") && message.contains("a.yaml:4:") && message.contains(expected), "{message}");
        }
    }
}
