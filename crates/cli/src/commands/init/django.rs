//! Recognizes a project of Django, and its settings that are only for development.

use std::path::Path;

use toolchains::Language;

use super::project::{Source, code_lines, read_text, sources};

pub fn is_project(directory: &Path) -> bool {
    read_text(directory.join("manage.py")).is_ok_and(|script| script.contains("django"))
}

/// Each setting that must change before the project gets a public host, with its line and the remedy.
pub fn development_settings(directory: &Path) -> Vec<String> {
    if is_project(directory) { find(&sources(directory, Language::Python)) } else { Vec::new() }
}

fn find(sources: &[Source]) -> Vec<String> {
    let mut findings = Vec::new();
    for Source { path, text } in sources {
        findings.extend(code_lines(text).filter_map(|(line, number)| Some(format!("{}:{number} {}", path.escape_debug(), finding(line)?))));
    }
    findings
}

fn finding(line: &str) -> Option<&'static str> {
    let statement: String = line.split(" #").next()?.split_whitespace().collect();
    match statement.split_once('=')? {
        ("DEBUG", "True") => {
            Some("has `DEBUG = True`, which is refused on a public host; write   DEBUG = os.environ.get(\"DEBUG\") == \"true\"")
        }
        ("SECRET_KEY", key) if key.contains("django-insecure-") => Some(
            "has the generated `SECRET_KEY`, which is refused on a public host; put a new key into a Secret, and read it from `os.environ`",
        ),
        ("ALLOWED_HOSTS", "[]") => Some(
            "has an empty `ALLOWED_HOSTS`, so Django answers 400 without `DEBUG`; list the hosts of the routes, and \".internal\" for links and triggers",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_the_generated_settings_are_named() {
        let lines = |text: &str| {
            let found = find(&[Source { path: "settings.py".to_owned(), text: text.to_owned() }]);
            found.iter().filter_map(|finding| finding.split(' ').next()).collect::<Vec<_>>().join(" ")
        };
        let generated = "SECRET_KEY = 'django-insecure-a=#b'\n# DEBUG = True\nDEBUG = True  # for now\nALLOWED_HOSTS = []";
        assert_eq!(lines(generated), "settings.py:1 settings.py:3 settings.py:4");
        assert_eq!(lines("SECRET_KEY = os.environ['KEY']\nDEBUG = False\nALLOWED_HOSTS = ['shop.example']"), "");
    }
}
