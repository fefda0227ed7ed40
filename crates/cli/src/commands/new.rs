//! `shoal new`: creates a project that `shoal dev` can run. Never overwrites a file.

use std::{fs, io::Write as _, path::Path};

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use model::id::Name;

use crate::{
    failure::{Exit, Failure, Outcome},
    session::Session,
};

/// The placeholder for the project name in the templates.
const PLACEHOLDER: &str = "NAME";

/// Cargo uses directories with these names and rejects them as package names.
const RESERVED_BY_CARGO: [&str; 4] = ["build", "deps", "examples", "incremental"];

const RUST: &[(&str, &str)] = &[
    ("Cargo.toml", include_str!("../../templates/rust/package.toml")),
    ("rust-toolchain.toml", include_str!("../../templates/rust/toolchain.toml")),
    ("src/main.rs", include_str!("../../templates/rust/main.rs")),
    ("app.yaml", include_str!("../../templates/rust/app.yaml")),
    ("README.md", include_str!("../../templates/rust/README.md")),
    (".gitignore", include_str!("../../templates/rust/gitignore")),
];

const JAVASCRIPT: &[(&str, &str)] = &[
    ("package.json", include_str!("../../templates/javascript/package.json")),
    ("app.js", include_str!("../../templates/javascript/app.js")),
    ("greet.js", include_str!("../../templates/javascript/greet.js")),
    ("greet.test.js", include_str!("../../templates/javascript/greet.test.js")),
    ("wit/world.wit", include_str!("../../templates/javascript/wit/world.wit")),
    ("wit/deps/cli.wit", include_str!("../../templates/javascript/wit/deps/cli.wit")),
    ("wit/deps/clocks.wit", include_str!("../../templates/javascript/wit/deps/clocks.wit")),
    ("wit/deps/http.wit", include_str!("../../templates/javascript/wit/deps/http.wit")),
    ("wit/deps/io.wit", include_str!("../../templates/javascript/wit/deps/io.wit")),
    ("app.yaml", include_str!("../../templates/javascript/app.yaml")),
    ("README.md", include_str!("../../templates/javascript/README.md")),
    (".gitignore", include_str!("../../templates/javascript/gitignore")),
];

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
}

impl Language {
    fn files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Rust => RUST,
            Self::Javascript => JAVASCRIPT,
        }
    }

    /// The build tool and where to get it.
    fn tool(self) -> (&'static str, &'static str) {
        match self {
            Self::Rust => ("cargo", "Rust: https://rustup.rs"),
            Self::Javascript => ("npm", "Node.js 20 or later: https://nodejs.org"),
        }
    }

    fn first_build(self) -> &'static str {
        match self {
            Self::Rust => "the first build takes a minute or two",
            Self::Javascript => "the first build fetches 390 MB of tools from npm, and each takes about half a minute",
        }
    }
}

pub fn run(args: &NewArgs, session: &Session) -> Outcome {
    let name = args.name.as_str();
    let language = args.language;
    if language == Language::Rust && (name.starts_with(|first: char| first.is_ascii_digit()) || RESERVED_BY_CARGO.contains(&name)) {
        return Err(Failure::usage(format!("cargo builds no package that is called `{name}`"), "choose another name"));
    }
    write(Path::new(name), name, language)?;
    let terminal = &session.terminal;
    terminal.hint(format!("{name}/ has a component, its test and its app.yaml; {}", language.first_build()));
    let (program, from) = language.tool();
    if !is_installed(program) {
        terminal.hint(format!("`{program}` is not installed here; it comes with {from}"));
    }
    terminal.hint(format!("next: cd {name} && shoal dev"));
    Ok(Exit::Done)
}

/// Writes all files of the project, or none when one of them exists.
fn write(directory: &Path, name: &str, language: Language) -> Result<(), Failure> {
    let files = language.files();
    if let Some(taken) = files.iter().map(|(path, _)| directory.join(path)).find(|path| path.symlink_metadata().is_ok()) {
        let message = format!("{} exists, so nothing was written", taken.display());
        return Err(Failure::new(Exit::Error, message, "choose another name, or move the file away"));
    }
    for (path, template) in files {
        let path = directory.join(path);
        let write = || {
            fs::create_dir_all(path.parent().unwrap_or(directory))?;
            fs::File::create_new(&path)?.write_all(template.replace(PLACEHOLDER, name).as_bytes())
        };
        write().with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

fn is_installed(program: &str) -> bool {
    std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|directory| directory.join(program).is_file()))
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
            assert!(build.watch.iter().all(|path| project.join(path).exists()), "{build:?}");
            for (path, _) in language.files() {
                let text = fs::read_to_string(project.join(path)).expect("written");
                assert!(!text.contains(PLACEHOLDER), "{path}");
            }
        }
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
