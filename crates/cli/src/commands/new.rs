//! `shoal new`: creates a project that `shoal dev` can run. Never overwrites a file.

use std::{fs, io::Write as _, path::Path};

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use model::id::Name;
use toolchains::is_installed;

use super::schema;
use crate::{
    failure::{Exit, Failure, Outcome},
    session::Session,
};

/// The placeholder for the project name in the templates.
const PLACEHOLDER: &str = "NAME";

/// Cargo uses directories with these names and rejects them as package names.
const RESERVED_BY_CARGO: [&str; 4] = ["build", "deps", "examples", "incremental"];

/// Paths in the project, with their text.
type Files = &'static [(&'static str, &'static str)];

const RUST: Files = &[
    ("Cargo.toml", include_str!("../../templates/rust/package.toml")),
    ("rust-toolchain.toml", include_str!("../../templates/rust/toolchain.toml")),
    ("src/main.rs", include_str!("../../templates/rust/main.rs")),
    ("README.md", include_str!("../../templates/rust/README.md")),
    ("app.yaml", include_str!("../../templates/rust/app.yaml")),
    ("build.sh", include_str!("../../templates/rust/build.sh")),
    (".gitignore", include_str!("../../templates/rust/gitignore")),
];

const JAVASCRIPT: Files = &[
    ("package.json", include_str!("../../templates/javascript/package.json")),
    ("src/app.js", include_str!("../../templates/javascript/app.js")),
    ("src/app.test.js", include_str!("../../templates/javascript/app.test.js")),
    ("README.md", include_str!("../../templates/javascript/README.md")),
    ("app.yaml", include_str!("../../templates/javascript/app.yaml")),
    (".gitignore", include_str!("../../templates/javascript/gitignore")),
];

const TYPESCRIPT: Files = &[
    ("package.json", include_str!("../../templates/typescript/package.json")),
    ("tsconfig.json", include_str!("../../templates/typescript/tsconfig.json")),
    ("src/app.ts", include_str!("../../templates/typescript/app.ts")),
    ("src/app.test.ts", include_str!("../../templates/typescript/app.test.ts")),
    ("README.md", include_str!("../../templates/typescript/README.md")),
    ("app.yaml", include_str!("../../templates/typescript/app.yaml")),
    (".gitignore", include_str!("../../templates/javascript/gitignore")),
];

const PYTHON: Files = &[
    ("requirements.txt", include_str!("../../templates/python/requirements.txt")),
    ("src/app.py", include_str!("../../templates/python/app.py")),
    ("tests/test_app.py", include_str!("../../templates/python/test_app.py")),
    ("README.md", include_str!("../../templates/python/README.md")),
    ("app.yaml", include_str!("../../templates/python/app.yaml")),
    (".gitignore", include_str!("../../templates/python/gitignore")),
];

const GO: Files = &[
    ("go.mod", include_str!("../../templates/go/go.mod")),
    ("src/main.go", include_str!("../../templates/go/main.go")),
    ("src/main_test.go", include_str!("../../templates/go/main_test.go")),
    ("README.md", include_str!("../../templates/go/README.md")),
    ("app.yaml", include_str!("../../templates/go/app.yaml")),
    (".gitignore", include_str!("../../templates/go/gitignore")),
];

/// A program that a build needs. The build prints the same advice.
struct Tool {
    program: &'static str,
    advice: &'static str,
}

const CARGO: Tool = Tool { program: "cargo", advice: "Rust is needed: `curl -sSf https://sh.rustup.rs | sh`, or see https://rustup.rs" };
const NPM: Tool = Tool { program: "npm", advice: toolchains::javascript::ADVICE };
const PYTHON3: Tool = Tool { program: "python3", advice: toolchains::python::ADVICE };
const GO_COMPILER: Tool = Tool { program: "go", advice: toolchains::go::ADVICE };

#[derive(Debug, Args)]
pub struct NewArgs {
    /// The project: its directory, its app and its host NAME.localhost.
    #[arg(value_name = "NAME")]
    name: Name,
    /// The language of the component.
    #[arg(long, value_enum, value_name = "LANGUAGE", default_value_t = Language::Rust)]
    language: Language,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Language {
    Rust,
    Javascript,
    Typescript,
    Python,
    Go,
}

impl Language {
    /// The paths and texts of the project `name`.
    fn files(self, name: &str) -> Vec<(&'static str, String)> {
        let files = match self {
            Self::Rust => RUST,
            Self::Javascript => JAVASCRIPT,
            Self::Typescript => TYPESCRIPT,
            Self::Python => PYTHON,
            Self::Go => GO,
        };
        let fill = |&(path, text): &(&'static str, &str)| {
            let text = text.replace(PLACEHOLDER, name);
            (path, if path == "app.yaml" { schema::with_editor_comment(&text) } else { text })
        };
        files.iter().map(fill).collect()
    }

    fn tools(self) -> &'static [Tool] {
        match self {
            Self::Rust => &[CARGO],
            Self::Javascript | Self::Typescript => &[NPM],
            Self::Python => &[PYTHON3],
            Self::Go => &[GO_COMPILER],
        }
    }

    fn first_build(self) -> &'static str {
        match self {
            Self::Rust => "the first build takes a minute or two",
            Self::Javascript | Self::Typescript => "the first build fetches its tools from npm",
            Self::Python => "the first build fetches its tools from PyPI, and takes a minute or two",
            Self::Go => "the first build compiles the standard library, and takes a minute",
        }
    }
}

pub fn run(args: &NewArgs, session: &Session) -> Outcome {
    let name = args.name.as_str();
    let language = args.language;
    if language == Language::Rust && (name.starts_with(|first: char| first.is_ascii_digit()) || RESERVED_BY_CARGO.contains(&name)) {
        return Err(Failure::usage(format!("cargo does not allow a package named `{name}`"), "choose another name"));
    }
    write(Path::new(name), name, language)?;
    let terminal = &session.terminal;
    terminal.hint(format!("{name}/ has a component, its test and its app.yaml; {}", language.first_build()));
    for Tool { program, advice } in language.tools().iter().filter(|tool| !is_installed(tool.program)) {
        terminal.hint(format!("`{program}` is not installed here. {advice}"));
    }
    terminal.hint(format!("next: cd {name} && shoal dev"));
    Ok(Exit::Done)
}

/// Writes all files of the project, or none when one of them exists.
fn write(directory: &Path, name: &str, language: Language) -> Result<(), Failure> {
    let mut files = language.files(name);
    files.push((schema::PROJECT_FILE, schema::text()));
    if let Some(taken) = files.iter().map(|(path, _)| directory.join(path)).find(|path| path.symlink_metadata().is_ok()) {
        let message = format!("{} exists, so nothing was written", taken.display());
        return Err(Failure::new(Exit::Error, message, "choose another name, or move the file away"));
    }
    for (path, text) in files {
        let path = directory.join(path);
        let write = || {
            fs::create_dir_all(path.parent().unwrap_or(directory))?;
            fs::File::create_new(&path)?.write_all(text.as_bytes())
        };
        write().with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::documents::{Documents, FileArgs};

    #[test]
    fn generates_valid_project() {
        for language in Language::value_variants() {
            let root = tempfile::tempdir().expect("a temporary directory");
            let project = root.path().join("shop");
            write(&project, "shop", *language).expect("written");
            let documents = Documents::load(&FileArgs::single(project.join("app.yaml")), None).expect("a valid manifest");
            let app = &documents.apps[0].app;
            let component = app.spec.components.values().next().expect("one component");
            assert_eq!(app.id().to_string(), "shop");
            let build = component.build.as_ref().expect("it is built");
            let watched = crate::input::watch_list::WatchList::new(&build.watch, |entry| project.join(entry)).expand();
            assert!(watched.len() >= build.watch.len() && watched.iter().all(|path| path.exists()), "{build:?}");
            for (path, _) in language.files("shop") {
                let text = fs::read_to_string(project.join(path)).expect("written");
                assert!(!text.contains(PLACEHOLDER), "{path}");
            }
        }
    }

    #[test]
    fn manifest_points_editors_to_the_schema() {
        let project = tempfile::tempdir().expect("a temporary directory");
        write(project.path(), "shop", Language::Typescript).expect("written");
        let read = |path: &str| fs::read_to_string(project.path().join(path)).expect("written");
        let manifest = read("app.yaml");
        let path = manifest.lines().next().and_then(|line| line.strip_prefix("# yaml-language-server: $schema=")).expect("the comment");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&read(path)).expect("JSON"), model::schema::json_schema());
    }

    #[test]
    fn name_replaces_no_part_of_a_word() {
        for (path, text) in Language::value_variants().iter().flat_map(|language| language.files("shop")) {
            assert!(!text.contains("_shop") && !text.contains("Eshop"), "{path}");
        }
    }

    #[test]
    fn build_without_toolchain_says_how_to_install_it() {
        let language = Language::Rust;
        let project = tempfile::tempdir().expect("a temporary directory");
        write(project.path(), "shop", language).expect("written");
        let script = fs::read_to_string(project.path().join("build.sh")).expect("written");
        assert!(language.tools().iter().all(|tool| script.contains(tool.advice)), "{language:?}");
        let mut build = std::process::Command::new("/bin/sh");
        let output = build.arg("build.sh").current_dir(project.path()).env("PATH", project.path()).output().expect("a shell");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!((output.status.code(), said.trim_end()), (Some(127), language.tools()[0].advice));
    }

    #[test]
    fn refuses_to_overwrite_files() {
        let root = tempfile::tempdir().expect("a temporary directory");
        fs::write(root.path().join("README.md"), "mine").expect("written");
        assert!(write(root.path(), "shop", Language::Rust).is_err());
        assert_eq!(fs::read_to_string(root.path().join("README.md")).expect("there"), "mine");
        assert_eq!(fs::read_dir(root.path()).expect("there").count(), 1);
    }
}
