//! The licenses and notices of everything in a release: the program's crates, the standard library and the engines.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::{Platform, files::files_below, tar};
use crate::process;

/// How the names of such files begin, in upper case.
const NOTICE_NAMES: [&str; 6] = ["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Fills the new `directory`. `engines` is the engine archive, which has the licenses of its contents.
pub fn write(root: &Path, engines: &Path, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory.join("engines"))?;
    fs::write(directory.join("shoal.txt"), notices(&linked_crates(root, &process::host_target()?)?)?)?;
    let sysroot = process::output(Command::new(process::rustc()).args(["--print", "sysroot"]))?;
    let library = Path::new(sysroot.trim()).join("share/doc/rust/COPYRIGHT-library.html");
    fs::copy(&library, directory.join("rust-standard-library.html")).with_context(|| format!("copying {}", library.display()))?;
    let mut tar = tar();
    tar.args(["--extract", "--touch", "--file"]).arg(engines).arg("--directory").arg(directory.join("engines"));
    process::run(tar.args(["--wildcards", "*/licenses/*"]))
}

/// What `cargo metadata` says of the crates of others that the program links.
fn linked_crates(workspace: &Path, target: &str) -> Result<Vec<Value>> {
    let cargo = |arguments: &[&str]| process::output(process::cargo().args(arguments).arg("--locked").current_dir(workspace));
    let tree = ["tree", "--target", target, "--edges", "normal,no-proc-macro", "--prefix", "none"];
    let tree = cargo(&[&tree, Platform::HOST.cargo_selection()].concat())?;
    let linked: BTreeSet<(&str, &str)> =
        tree.lines().filter_map(|line| line.split_once(" v")).filter_map(|(name, rest)| Some((name, rest.split(' ').next()?))).collect();
    let metadata: Value = serde_json::from_str(&cargo(&["metadata", "--format-version", "1", "--filter-platform", target])?)?;
    let is_own = |one: &Value| metadata["workspace_members"].as_array().is_some_and(|own| own.contains(&one["id"]));
    let is_linked = |one: &Value| one["name"].as_str().zip(one["version"].as_str()).is_some_and(|key| linked.contains(&key));
    Ok(metadata["packages"].as_array().into_iter().flatten().filter(|one| is_linked(one) && !is_own(one)).cloned().collect())
}

/// A line for each crate, and then each text once, below the files that have it.
fn notices(crates: &[Value]) -> Result<String> {
    let mut page = String::new();
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for one in crates {
        let field = |name: &str| one[name].as_str().unwrap_or_default();
        let title = format!("{} {}", field("name"), field("version"));
        let license = one["license"].as_str().with_context(|| format!("the crate {title} names no license"))?;
        let authors: Vec<_> = one["authors"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let facts = [license, &authors.join(", "), field("repository")].map(str::to_owned);
        writeln!(page, "{title}: {}", facts.into_iter().filter(|fact| !fact.is_empty()).collect::<Vec<_>>().join("; "))?;
        let source = Path::new(field("manifest_path")).parent().with_context(|| format!("the crate {title} has no source"))?;
        // Also below its top: some crates bundle a library in C.
        for file in files_below(source)?.iter().filter(|file| is_notice(file)) {
            let text = String::from_utf8_lossy(&fs::read(file)?).trim_end().to_owned();
            texts.entry(text).or_default().push(format!("{title}, {}", file.strip_prefix(source)?.display()));
        }
    }
    for (text, files) in texts {
        write!(page, "\n{}\n{}\n\n{text}\n", "=".repeat(80), files.join("\n"))?;
    }
    Ok(page)
}

fn is_notice(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
    NOTICE_NAMES.iter().any(|start| name.starts_with(start)) && !name.ends_with(".RS")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_every_crate_and_has_each_text_once() {
        let directory = tempfile::tempdir().unwrap();
        for (file, text) in
            [("a/LICENSE-MIT", "Use it."), ("a/license.rs", "code"), ("b/License.txt", "Use it.\n"), ("b/c/COPYING", "Bundled.")]
        {
            fs::create_dir_all(directory.path().join(file).parent().unwrap()).unwrap();
            fs::write(directory.path().join(file), text).unwrap();
        }
        let one = |name: &str, license: Value| json!({"name": name, "version": "1.0.0", "license": license, "authors": ["Ada"], "manifest_path": directory.path().join(name).join("Cargo.toml")});
        expect_test::expect![[r#"
            a 1.0.0: MIT; Ada
            b 1.0.0: ISC; Ada

            ================================================================================
            b 1.0.0, c/COPYING

            Bundled.

            ================================================================================
            a 1.0.0, LICENSE-MIT
            b 1.0.0, License.txt

            Use it.
        "#]]
        .assert_eq(&notices(&[one("a", json!("MIT")), one("b", json!("ISC"))]).unwrap());
        assert!(notices(&[one("a", Value::Null)]).is_err());
    }
}
