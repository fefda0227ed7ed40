//! The manual in an archive. Every link in it leads to a file of the archive.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};

use super::files::files_below;
use crate::tidy::{links, offence::File};

/// At the same paths as in the repository.
const PATHS: [&str; 9] = [
    "docs",
    "wit",
    "deploy/prometheus",
    "deploy/autoscale",
    "deploy/systemd",
    "deploy/docker/README.md",
    "deploy/package/README.md",
    "CHANGELOG.md",
    "SECURITY.md",
];

/// It is the README of the archive too, and has no links.
const README: &str = "deploy/package/README.md";

/// Copies the manual into `directory`. A link to something that only the repository has becomes text with that path.
pub fn copy(root: &Path, directory: &Path) -> Result<()> {
    for path in PATHS.map(|path| root.join(path)) {
        for file in if path.is_dir() { files_below(&path)? } else { vec![path] } {
            let copy = directory.join(file.strip_prefix(root)?);
            fs::create_dir_all(copy.parent().unwrap_or(directory))?;
            fs::copy(&file, copy).with_context(|| format!("copying {}", file.display()))?;
        }
    }
    let mut pages = Vec::new();
    for file in files_below(directory)?.iter().filter(|file| file.extension().is_some_and(|extension| extension == "md")) {
        let path = file.strip_prefix(directory)?.to_string_lossy().into_owned();
        let text = fs::read_to_string(file).with_context(|| format!("reading {path}"))?;
        let text = unlink(&path, &text, |target| !directory.join(target).exists() && root.join(target).exists());
        fs::write(file, &text)?;
        pages.push(File { path, text });
    }
    let text = fs::read_to_string(directory.join(README))?;
    fs::write(directory.join("README.md"), &text)?;
    pages.push(File { path: "README.md".to_owned(), text });
    let broken: Vec<_> = links::check(&pages, |path| directory.join(path).exists()).iter().map(ToString::to_string).collect();
    ensure!(broken.is_empty(), "links of the packed manual are broken:\n{}", broken.join("\n"));
    Ok(())
}

fn unlink(page: &str, text: &str, is_left_out: impl Fn(&str) -> bool) -> String {
    let mut text = text.to_owned();
    for (_, target) in links::find(&text) {
        let path = links::resolve(page, target.split('#').next().unwrap_or_default());
        let Some(path) = path.filter(|path| is_left_out(path)) else { continue };
        let Some((before, after)) = text.split_once(&format!("]({target})")) else { continue };
        let Some((before, label)) = before.rsplit_once('[') else { continue };
        let place = if label.contains(&path) { String::new() } else { format!(" (`{path}` in the source code)") };
        text = format!("{before}{label}{place}{after}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_that_leave_the_archive_become_text() {
        let text =
            "[a](b.md#c), [the shop](../sample-apps/shop#x) and [sample-apps/chat](../sample-apps/chat), [again](../sample-apps/chat).";
        assert_eq!(
            unlink("docs/a.md", text, |path| !path.starts_with("docs")),
            "[a](b.md#c), the shop (`sample-apps/shop` in the source code) and sample-apps/chat, again (`sample-apps/chat` in the source code)."
        );
    }
}
