//! Finds the files with which other hosts configure a site. Nodes do not read them, so a header or a password that they promise would be
//! missing.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

const HEADERS: &str = "`responseHeaders` in routes";
const REDIRECTS: &str = "`redirect` in routes, or `FALLBACK` in `env`";
const BOTH: &str = "`responseHeaders` and `redirect` in routes, or `FALLBACK` in `env`";

/// A file at the top of a site, the texts that show a rule in it, and the fields that do the same.
const KNOWN: [(&str, &[&str], &str); 6] = [
    ("_headers", &[""], HEADERS),
    ("_redirects", &[""], REDIRECTS),
    ("netlify.toml", &["[[headers]]", "[[redirects]]"], BOTH),
    ("vercel.json", &["\"headers\"", "\"redirects\"", "\"rewrites\"", "\"routes\""], BOTH),
    ("firebase.json", &["\"headers\"", "\"redirects\"", "\"rewrites\""], BOTH),
    ("staticwebapp.config.json", &["\"globalheaders\"", "\"routes\"", "\"navigationfallback\""], BOTH),
];

/// The directives of `.htaccess` that restrict access.
const ACCESS_RULES: &[&str] = &["require ", "deny from"];

/// The files with rules in the directory `site`, which has `files`: the path of each in the site, and the fields that do the same.
pub(super) fn find(site: &Path, files: &[(String, PathBuf)]) -> Vec<(String, &'static str)> {
    let below = files.iter().flat_map(|(name, _)| name.match_indices('/').map(|(end, _)| &name[..=end]));
    let directories: BTreeSet<&str> = below.chain([""]).collect();
    let of_apache = directories.into_iter().map(|directory| (format!("{directory}.htaccess"), ACCESS_RULES, "`auth` in routes"));
    let candidates = KNOWN.into_iter().map(|(name, signs, fields)| (name.to_owned(), signs, fields)).chain(of_apache);
    candidates.filter(|(name, signs, _)| has_rule(&site.join(name), signs)).map(|(name, _, fields)| (name, fields)).collect()
}

fn has_rule(path: &Path, signs: &[&str]) -> bool {
    let bytes = if path.is_file() { fs::read(path).unwrap_or_default() } else { Vec::new() };
    let text = model::syntax::text::decode_lossy(&bytes).to_lowercase();
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#') && *line != "require all granted");
    lines.any(|line| signs.iter().any(|sign| line.contains(sign)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_with_rules_is_found() {
        for (name, text, is_found) in [
            ("_headers", "/*\n  X-Frame-Options: DENY", true),
            ("_headers", "# None yet.\n", false),
            ("_redirects", "/* /index.html 200", true),
            ("docs/_redirects", "/* /index.html 200", false),
            ("netlify.toml", "[build]\npublish = '.'", false),
            ("netlify.toml", "[[headers]]\nfor = '/*'", true),
            ("docs/.htaccess", "AuthType Basic\nRequire valid-user", true),
            (".htaccess", "AddType text/css .css\nRequire all granted", false),
        ] {
            let site = tempfile::tempdir().unwrap();
            fs::create_dir(site.path().join("docs")).and_then(|()| fs::write(site.path().join(name), text)).unwrap();
            let found = find(site.path(), &[("docs/index.html".to_owned(), PathBuf::new())]);
            assert_eq!(found.iter().any(|(found, _)| found == name), is_found, "{name}: {text}");
        }
    }
}
