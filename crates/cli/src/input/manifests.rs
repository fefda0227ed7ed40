//! Which manifests a command reads: `-f`, positional arguments, or `app.yaml` in the working directory.

use std::path::{Path, PathBuf};

use clap::Args;

use super::documents::FileArgs;
use crate::failure::Failure;

/// The manifest that is used when none is named.
pub const DEFAULT_MANIFEST: &str = "app.yaml";

/// The name of the manifest in `directory`.
pub fn default_in(directory: &Path) -> Option<&'static str> {
    [DEFAULT_MANIFEST, crate::spin::MANIFEST].into_iter().find(|name| directory.join(name).is_file())
}

/// Arguments of commands that only read manifests.
#[derive(Debug, Clone, Args)]
pub struct ManifestArgs {
    /// The same as -f [default: ./app.yaml or ./spin.toml if it exists].
    #[arg(value_name = "FILE|DIR")]
    named: Vec<PathBuf>,
    #[command(flatten)]
    files: FileArgs,
}

impl ManifestArgs {
    /// All manifests as if named with `-f`.
    ///
    /// # Errors
    /// One of them is a component, not a manifest.
    pub fn files(&self) -> Result<FileArgs, Failure> {
        self.files_in(Path::new("."))
    }

    fn files_in(&self, directory: &Path) -> Result<FileArgs, Failure> {
        let mut files = self.files.clone();
        files.files.extend(self.named.iter().cloned());
        if files.files.is_empty() {
            files.files.extend(default_in(directory).map(PathBuf::from));
        }
        if let Some(component) = files.files.iter().find(|file| file.extension().is_some_and(|ending| ending == "wasm")) {
            let component = shell_quoted(component);
            let help = format!("`shoal run {component}` runs it as it is; a manifest names it under `source`");
            return Err(Failure::usage(format!("{component} is a component, and not a manifest"), help));
        }
        Ok(files)
    }
}

/// `args` as options of the next command, each with a leading space; none when they include standard input.
pub fn command_arguments(args: &FileArgs) -> Option<String> {
    if args.files.iter().any(|file| file.as_os_str() == "-") {
        return None;
    }
    let option = |name: &'static str| move |file: &PathBuf| format!(" {name} {}", shell_quoted(file));
    let files = args.files.iter().map(option("-f"));
    let vars = args.vars.iter().map(|pair| format!(" --var {}", shell_quoted(Path::new(pair))));
    let overlays = args.overlays.iter().map(option("--overlay"));
    Some(
        files
            .chain(args.var_files.iter().map(option("--var-file")))
            .chain(vars)
            .chain(overlays)
            .chain(args.recursive.then(|| " -R".to_owned()))
            .collect(),
    )
}

pub fn shell_quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./:=,@%+".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        manifests: ManifestArgs,
    }

    fn read(words: &[&str], directory: &Path) -> Result<FileArgs, Failure> {
        TestCli::try_parse_from([&["apply"], words].concat()).expect("a command line").manifests.files_in(directory)
    }

    #[test]
    fn accepts_manifests_without_flag() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let files = |words: &[&str]| {
            let found = read(words, directory.path()).expect("manifests").files;
            found.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(files(&[]), "");
        std::fs::write(directory.path().join(DEFAULT_MANIFEST), "").expect("written");
        assert_eq!(files(&[]), "app.yaml");
        assert_eq!(files(&["b.yaml"]), "b.yaml");
        assert_eq!(files(&["-f", "a.yaml", "b.yaml", "c.yaml"]), "a.yaml b.yaml c.yaml");
        let refused = read(&["hello.wasm"], directory.path()).expect_err("no manifest").render(false);
        assert!(refused.contains("`shoal run hello.wasm`"), "{refused}");
    }

    #[test]
    fn quotes_arguments_of_next_command() {
        let directory = Path::new("/none");
        let typed = |words: &[&str]| command_arguments(&read(words, directory).expect("manifests"));
        let words = ["my app.yaml", "--var", "host=a b", "--var-file", "v.env", "--overlay", "it's.yaml"];
        assert_eq!(typed(&words).as_deref(), Some(r" -f 'my app.yaml' --var-file v.env --var 'host=a b' --overlay 'it'\''s.yaml'"));
        assert_eq!(typed(&["-f", "-"]), None, "standard input is read once");
    }
}
