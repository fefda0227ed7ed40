//! The settings that a project's Dockerfile gives to its container. Without them, programs often fall back to their development mode.

use std::{collections::BTreeMap, path::Path};

use super::project::read_text;

/// A name with one of these parts holds a secret.
const SECRET_PARTS: [&str; 10] = ["PASS", "PW", "PWD", "KEYS", "AUTH", "SALT", "DSN", "PIN", "SK", "PAT"];

/// So does a name that contains one of these words anywhere, as `PGPASSWORD` does.
const SECRET_WORDS: [&str; 7] = ["SECRET", "PASSW", "PASSPHRASE", "TOKEN", "CREDENTIAL", "WEBHOOK", "AUTHORIZATION"];

/// The starts of names that configure the image, its tools or its addresses, and not the program.
const OF_THE_IMAGE: [&str; 22] = [
    "PATH=",
    "HOME=",
    "LANG=",
    "LC_",
    "LD_",
    "DEBIAN_",
    "PYTHON",
    "PIP_",
    "POETRY_",
    "UV_",
    "VIRTUAL_ENV=",
    "NPM_",
    "PNPM_",
    "YARN_",
    "NODE_OPTIONS=",
    "GOOS=",
    "GOARCH=",
    "GOPATH=",
    "CGO_",
    "CARGO_",
    "RUSTUP_",
    "HOST=",
];

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Environment {
    pub values: BTreeMap<String, String>,
    /// The names of secrets, of paths in the image, and of values that the build computes.
    pub omitted: Vec<String>,
}

pub fn environment(directory: &Path) -> Environment {
    read_text(directory.join("Dockerfile")).map(|text| parse(&text)).unwrap_or_default()
}

fn parse(text: &str) -> Environment {
    let mut environment = Environment::default();
    for (name, value) in last_stage(text) {
        if OF_THE_IMAGE.iter().any(|start| format!("{name}=").to_uppercase().starts_with(start)) {
            continue;
        }
        // A path of the image does not exist in a sandbox, and could lead a database out of its Volume.
        let is_path = value.starts_with('/') || value.starts_with("file:/") || value.contains(":///");
        if is_secret(&name.to_uppercase(), &value) || is_path || value.contains('$') {
            environment.omitted.push(name);
        } else {
            environment.values.insert(name, value);
        }
    }
    environment
}

fn is_secret(name: &str, value: &str) -> bool {
    let has_login = value.split_once(':').is_some_and(|(_, rest)| rest.contains('@'));
    // A connection string or a query can hold a secret under any name.
    has_login || value.contains('=') || has_secret_name(name) || looks_generated(value)
}

pub fn has_secret_name(name: &str) -> bool {
    name.split('_').any(|part| SECRET_PARTS.contains(&part) || part.ends_with("KEY")) || SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// A key has a longer run of letters and digits than a word has, or is a UUID.
fn looks_generated(value: &str) -> bool {
    let lengths = || value.split(|letter: char| !letter.is_ascii_alphanumeric()).map(str::len);
    lengths().any(|length| length >= 16) || lengths().eq([8, 4, 4, 4, 12])
}

/// The variables of the last stage, including the variables of the stage that it is based on.
fn last_stage(text: &str) -> BTreeMap<String, String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let joined: String =
        lines.map(|line| line.strip_suffix('\\').map_or_else(|| format!("{line}\n"), |start| format!("{start} "))).collect();
    let (mut stages, mut name, mut variables) = (BTreeMap::new(), String::new(), BTreeMap::new());
    for (instruction, rest) in joined.lines().filter_map(|line| line.split_once(char::is_whitespace)) {
        // A script in a here-document can have `from os import path`.
        if instruction.eq_ignore_ascii_case("FROM") && !rest.contains(" import ") {
            let words: Vec<_> = rest.split_whitespace().filter(|word| !word.starts_with("--")).map(str::to_lowercase).collect();
            stages.insert(std::mem::replace(&mut name, words.get(2).cloned().unwrap_or_default()), variables);
            variables = words.first().and_then(|base| stages.get(base)).cloned().unwrap_or_default();
        } else if instruction.eq_ignore_ascii_case("ENV") {
            variables.extend(assignments(rest));
        }
    }
    variables
}

/// `A=1 B="two words"`, or the older form `A two words`.
fn assignments(text: &str) -> Vec<(String, String)> {
    let words = shlex::split(text).unwrap_or_default();
    match &words[..] {
        [name, value @ ..] if !name.contains('=') => vec![(name.clone(), value.join(" "))],
        all => all.iter().filter_map(|word| word.split_once('=')).map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variables_of_the_last_stage_are_taken_except_secrets() {
        for (text, values, omitted) in [
            ("FROM python\r\nenv MODE=live \\\r\n  # why\r\n  TITLE=\"My shop\"\r\n", "MODE=live TITLE=My shop", ""),
            ("FROM node\nENV TITLE My shop\nENV TITLE_KEYWORD=a PATH=/bin PYTHONUNBUFFERED=1", "TITLE=My shop TITLE_KEYWORD=a", ""),
            ("FROM node AS base\nENV A=1\nFROM base AS build\nENV B=2\nFROM --platform=x Base\nENV C=3", "A=1 C=3", ""),
            ("FROM node AS build\nENV B=2\nFROM node", "", ""),
            ("FROM node\nENV A=1\nRUN <<E\nfrom os import path\nE", "A=1", ""),
            ("FROM node\nENV SQL=a;Pwd=x URL=https://a/?t=x stripeKey=a DB_PW=a", "", "DB_PW SQL URL stripeKey"),
            ("FROM node\nENV SECRET_KEY=a db_password=b DB=postgres://a:b@c/d VERSION=$ARG", "", "DB SECRET_KEY VERSION db_password"),
            (
                "FROM node\nENV STRIPE_SK=a CHAT=https://a.test/T0/B0/Xq3vR8sLm2Kp9WzY API=https://a.test/v1",
                "API=https://a.test/v1",
                "CHAT STRIPE_SK",
            ),
            ("FROM go\nENV PGPASSWORD=a DB=u:p@tcp(db)/x FILE=/data/a.db FROM=a@b.example", "FROM=a@b.example", "DB FILE PGPASSWORD"),
        ] {
            let found = parse(text);
            let listed: Vec<_> = found.values.iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!((listed.join(" ").as_str(), found.omitted.join(" ").as_str()), (values, omitted), "{text}");
        }
    }
}
