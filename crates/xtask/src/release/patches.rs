//! Compares wasmtime and the C code that Shoal ships with their newest releases. A patch may precede its advisory, and no lock file names
//! the C libraries, so cargo-deny does not check them.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};

use crate::process;

struct Pin {
    name: &'static str,
    file: &'static str,
    /// The version is the first dotted number after this text.
    marker: &'static str,
    source: Source,
}

#[derive(Clone, Copy)]
enum Source {
    /// A crate that gets patches in the pinned series.
    Series(&'static str),
    /// A crate that contains a library. A patch of the library may arrive in any release of the crate.
    Bundle(&'static str),
    /// A Git repository with tags such as `v3.14.1`. Only the pinned series counts.
    Tags(&'static str),
}

const CPYTHON: &str = "crates/toolchains/recipes/python_base/cpython.py";
const CPYTHON_TAGS: Source = Source::Tags("https://github.com/python/cpython");
const IMAGING: &str = "crates/toolchains/recipes/python_packages/imaging.py";
const LIBXML: &str = "crates/toolchains/recipes/python_packages/libxml.py";

const PINS: [Pin; 12] = [
    pin("wasmtime", "Cargo.toml", "\nwasmtime = ", Source::Series("wasmtime")),
    pin("OpenSSL", "crates/toolchains/recipes/python_base/openssl.py", "\nCRATE_VERSION = ", Source::Series("openssl-src")),
    pin("QuickJS", "crates/toolchains/recipes/javascript/quickjs.py", "\nVERSION = ", Source::Bundle("rquickjs-sys")),
    pin("SQLite", "crates/toolchains/recipes/workshop/sqlite_source.py", "\nCRATE_VERSION = ", Source::Bundle("libsqlite3-sys")),
    pin("libpq", "crates/toolchains/recipes/python_packages/libpq.py", "\nCRATE = ", Source::Bundle("pq-src")),
    pin("zlib", IMAGING, "\nZLIB = ", Source::Bundle("libz-sys")),
    pin("libjpeg-turbo", IMAGING, "\nJPEG = ", Source::Bundle("turbojpeg-sys")),
    pin("libwebp", IMAGING, "\nWEBP = ", Source::Bundle("libwebp-sys")),
    pin("libxml2", LIBXML, "\nXML = ", Source::Tags("https://gitlab.gnome.org/GNOME/libxml2.git")),
    pin("libxslt", LIBXML, "\nXSLT = ", Source::Tags("https://gitlab.gnome.org/GNOME/libxslt.git")),
    pin("CPython (the interpreter)", CPYTHON, "\nHEADERS = ", CPYTHON_TAGS),
    pin("CPython (_ssl, _hashlib and _sqlite3)", CPYTHON, "\nMODULES = ", CPYTHON_TAGS),
];

const fn pin(name: &'static str, file: &'static str, marker: &'static str, source: Source) -> Pin {
    Pin { name, file, marker, source }
}

/// Fails if a source has a newer release, or does not respond.
pub fn check(root: &Path) -> Result<()> {
    compare(root, |source, series| {
        // Inside of the workspace, cargo reports the locked version.
        let info = |name: &str| process::output(process::cargo().args(["info", "--color", "never", name]).current_dir("/"));
        match source {
            Source::Series(name) => described_version(&info(&format!("{name}@{series}"))?),
            Source::Bundle(name) => described_version(&info(name)?),
            Source::Tags(repository) => newest_tag(repository, series),
        }
    })
}

/// `newest` receives a series such as `48.0`. A source that fails does not hide the results of the other sources.
fn compare(root: &Path, newest: impl Fn(Source, &str) -> Result<String>) -> Result<()> {
    let mut problems = String::new();
    for Pin { name, file, marker, source } in PINS {
        let text = fs::read_to_string(root.join(file)).with_context(|| format!("reading {file}"))?;
        let pinned = version_after(&text, marker).with_context(|| format!("{file} pins no version of {name}"))?;
        let name = match source {
            Source::Series(package) | Source::Bundle(package) if package != name => format!("{name} (crate {package})"),
            _ => name.to_owned(),
        };
        match newest(source, pinned.rsplit_once('.').map_or(pinned, |(series, _)| series)) {
            Ok(newest) if newest == pinned => println!("{name} {pinned} is up to date"),
            Ok(newest) => problems += &format!("\n  update {name} from {pinned} to {newest}, in {file}"),
            Err(error) => problems += &format!("\n  cannot check {name}: {error:#}"),
        }
    }
    ensure!(problems.is_empty(), "these dependencies need attention:{problems}");
    Ok(())
}

fn described_version(info: &str) -> Result<String> {
    version_after(info, "\nversion: ").map(str::to_owned).context("`cargo info` names no version")
}

/// Ignores release candidates.
fn newest_tag(repository: &str, series: &str) -> Result<String> {
    let tags = process::output(Command::new("git").args(["ls-remote", "--tags", "--refs", repository]).env("GIT_TERMINAL_PROMPT", "0"))?;
    let prefix = format!("refs/tags/v{series}.");
    let patch = tags.lines().filter_map(|line| line.split_once(&prefix)?.1.parse::<u32>().ok()).max();
    patch.map(|patch| format!("{series}.{patch}")).with_context(|| format!("{repository} has no release of {series}"))
}

/// Without build metadata.
fn version_after<'a>(text: &'a str, marker: &str) -> Option<&'a str> {
    let mut words = text.split_once(marker)?.1.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
    words.find(|word| word.split('.').filter(|number| !number.is_empty()).count() == 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_every_newer_release_and_every_source_that_fails() {
        let root = tempfile::tempdir().unwrap();
        for Pin { file, marker, .. } in PINS {
            let real = fs::read_to_string(process::root().join(file)).unwrap();
            let version = version_after(&real, marker).unwrap();
            assert!(real.split_once(marker).unwrap().1.lines().take(3).any(|line| line.contains(version)), "{file}");
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, format!("{}{marker}(\"libxml2\", \"3.6.1\")", fs::read_to_string(&path).unwrap_or_default())).unwrap();
        }
        compare(root.path(), |_, series| Ok(format!("{series}.1"))).unwrap();
        let error = compare(root.path(), |source, _| match source {
            Source::Series("wasmtime") => described_version(""),
            Source::Series(_) => described_version("openssl-src\nversion: 3.6.2+3.6.4 (latest 5.0.0)\n"),
            _ => Ok("3.6.1".to_owned()),
        });
        let error = error.unwrap_err().to_string();
        assert!(error.contains("cannot check wasmtime") && error.contains("OpenSSL (crate openssl-src) from 3.6.1 to 3.6.2"), "{error}");
        assert_eq!(error.lines().count(), 3, "{error}");
    }

    #[test]
    fn finds_the_newest_final_release_of_a_series() {
        let directory = tempfile::tempdir().unwrap();
        let git = |words: &str| {
            let settings = ["-c", "user.name=a", "-c", "user.email=a@example.com", "-c", "commit.gpgsign=false", "-c", "tag.gpgsign=false"];
            process::output(Command::new("git").args(settings).args(words.split(' ')).current_dir(directory.path())).unwrap()
        };
        git("init --quiet");
        git("commit --quiet --allow-empty --message=first");
        for tag in ["v3.1.9", "v3.1.10", "v3.1.11rc1", "v3.14.20"] {
            git(&format!("tag {tag}"));
        }
        let repository = directory.path().to_str().unwrap();
        assert_eq!(newest_tag(repository, "3.1").unwrap(), "3.1.10");
        assert!(newest_tag(repository, "3.2").is_err());
    }
}
