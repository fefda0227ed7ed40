//! What the languages share in reading a project.

use std::{
    collections::VecDeque,
    fs,
    path::{Path, PathBuf},
};

use toolchains::Language;

/// Directories with dependencies, build outputs, tests, tools and code for browsers.
const SKIPPED: [&str; 21] = [
    "target",
    "node_modules",
    "vendor",
    "build",
    "dist",
    "out",
    "coverage",
    "test",
    "tests",
    "__tests__",
    "testdata",
    "e2e",
    "cypress",
    "examples",
    "docs",
    "scripts",
    "public",
    "static",
    "assets",
    "frontend",
    "migrations",
];

/// The commands that serve an application in Python.
pub const SERVERS: [&str; 5] = ["gunicorn", "uvicorn", "hypercorn", "daphne", "granian"];

/// Files that a program may import or embed.
const DATA_SUFFIXES: [&str; 9] = [".json", ".yaml", ".yml", ".toml", ".ini", ".cfg", ".csv", ".sql", ".html"];

/// Larger files are generated.
const SOURCE_BYTES_MAX: u64 = 256 << 10;

/// Bounds the time and memory for a huge repository.
const SOURCES_MAX: usize = 5_000;

/// A source file of the server.
pub struct Source {
    /// Relative to the project.
    pub path: String,
    pub text: String,
}

/// The source files in `language`, from the top of the project downward. Links are not followed.
pub fn sources(project: &Path, language: Language) -> Vec<Source> {
    let extensions: &[&str] = match language {
        Language::Go => &[".go"],
        Language::Javascript => &[".js", ".ts", ".mjs", ".mts", ".cjs"],
        Language::Python => &[".py"],
        Language::Rust => &[".rs"],
    };
    files_with(project, extensions)
}

pub fn files_with(project: &Path, extensions: &[&str]) -> Vec<Source> {
    let (mut found, mut directories) = (Vec::new(), VecDeque::from([PathBuf::new()]));
    while let Some(directory) = directories.pop_front().filter(|_| found.len() < SOURCES_MAX) {
        for name in names_in(&project.join(&directory)).into_iter().filter(|name| !name.starts_with('.')) {
            let path = directory.join(&name);
            let absolute = project.join(&path);
            let Ok(metadata) = absolute.symlink_metadata() else { continue };
            let is_test = name.split(['.', '_']).any(|part| ["test", "tests", "conftest", "spec"].contains(&part));
            let is_source = extensions.iter().any(|extension| name.ends_with(extension)) && !is_test;
            if metadata.is_dir() && !SKIPPED.contains(&name.as_str()) && !absolute.join("pyvenv.cfg").exists() {
                directories.push_back(path);
            } else if metadata.is_file() && is_source && metadata.len() <= SOURCE_BYTES_MAX {
                found.extend(read_text(absolute).ok().map(|text| Source { path: path.to_string_lossy().into_owned(), text }));
            }
        }
    }
    found
}

/// A file of the project, for searching it. A character in another encoding must not hide the rest of the file.
pub fn read_text(path: impl AsRef<Path>) -> std::io::Result<String> {
    Ok(model::syntax::text::decode_lossy(&fs::read(path)?).into_owned())
}

/// The lines that are not comments, with their numbers.
pub fn code_lines(text: &str) -> impl Iterator<Item = (&str, u32)> {
    text.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with(['/', '#', '*']))
}

pub fn names_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// `build.watch` as JSON: the files that match `patterns`, every directory except `outputs`, and the present data files. A pattern
/// for data files would also match what commands print into the project.
pub fn watch_list(project: &Path, patterns: &[&str], outputs: &[String]) -> serde_json::Value {
    let is_listed = |name: &str| patterns.iter().any(|pattern| glob::Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(name)));
    let is_data = |name: &String| !name.starts_with('.') && DATA_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) && !is_listed(name);
    let listed = patterns.iter().chain(&["*/"]).map(|pattern| (*pattern).to_owned());
    // A trial calls this again after the manifest is written.
    let data = names_in(project).into_iter().filter(|name| is_data(name) && name != super::manifest_file::MANIFEST);
    listed.chain(data).chain(outputs.iter().map(|name| format!("!{name}"))).collect()
}

/// The SQLite databases at any depth, as entries of `build.watch`. A local run of the program writes them.
pub fn database_patterns() -> impl Iterator<Item = String> {
    model::manifest::DATABASE_SUFFIXES.into_iter().map(|suffix| format!("**/*{suffix}"))
}

/// `text` as one word of a command of `sh`.
pub fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|letter| letter.is_ascii_alphanumeric() || "._/:-".contains(letter));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Whether a line of code contains `text`.
pub fn mentions(sources: &[Source], text: &str) -> bool {
    sources.iter().any(|source| source.text.contains(text) && code_lines(&source.text).any(|(line, _)| line.contains(text)))
}

/// Whether `line` imports the package `name`, or a part of it.
pub fn imports(line: &str, name: &str, language: Language) -> bool {
    let quotes_name = || line.split(['"', '\'']).skip(1).step_by(2).any(|path| path == name || path.starts_with(&format!("{name}/")));
    match language {
        Language::Go => quotes_name(),
        Language::Rust => line
            .split(|letter: char| !letter.is_alphanumeric() && !"_:".contains(letter))
            .any(|path| path.split_once("::").is_some_and(|(first, _)| first == name.replace('-', "_"))),
        Language::Javascript => {
            ["from ", "import", "require("].iter().any(|word| line.contains(word)) && !line.starts_with("import type ") && quotes_name()
        }
        Language::Python => {
            let modules = line.trim_start().strip_prefix("import ").or_else(|| line.trim_start().strip_prefix("from ")?.split(' ').next());
            modules.is_some_and(|modules| modules.split(',').any(|module| module.trim().split(['.', ' ']).next() == Some(name)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_found_in_any_encoding() {
        let project = tempfile::tempdir().unwrap();
        let of_powershell = "\u{feff}import a\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [of_powershell, "\u{feff}import a\r\n".into(), b"# K\xf6ln\nimport a\n".to_vec()] {
            fs::write(project.path().join("app.py"), bytes).unwrap();
            let found = files_with(project.path(), &[".py"]);
            assert_eq!(code_lines(&found[0].text).map(|(line, _)| line).collect::<Vec<_>>(), ["import a"]);
        }
    }
}
