//! The rules of `.dockerignore`. Unlike in Git, a pattern starts at the top, and an exception can lie in an excluded directory.

use std::{fs, path::Path};

use glob::Pattern;

pub(super) struct DockerRules(Vec<Rule>);

struct Rule {
    is_exception: bool,
    /// `None` is `**`.
    parts: Vec<Option<Pattern>>,
}

impl DockerRules {
    pub(super) fn of(project: &Path) -> Self {
        let file = ["Dockerfile.dockerignore", ".dockerignore"].iter().find_map(|name| fs::read(project.join(name)).ok());
        Self::parse(&model::syntax::text::decode_lossy(&file.unwrap_or_default()))
    }

    fn parse(text: &str) -> Self {
        Self(text.lines().filter(|line| !line.starts_with('#')).filter_map(Rule::parse).collect())
    }

    /// The last rule for `name` or a directory above it decides. A directory is not excluded if a later exception can lie in it.
    pub(super) fn excludes(&self, name: &Path, is_directory: bool) -> bool {
        let parts: Vec<&str> = name.iter().filter_map(|part| part.to_str()).collect();
        self.0.iter().rfind(|rule| matches(&rule.parts, &parts, rule.is_exception && is_directory)).is_some_and(|rule| !rule.is_exception)
    }
}

impl Rule {
    fn parse(line: &str) -> Option<Self> {
        let (is_exception, pattern) = line.trim().strip_prefix('!').map_or((false, line), |pattern| (true, pattern));
        let mut parts = Vec::new();
        for part in pattern.trim().split('/').filter(|part| !["", "."].contains(part)) {
            // `**.csv` also matches in subdirectories.
            parts.extend(part.starts_with("**").then_some(None));
            if part != "**" {
                parts.push(Some(Pattern::new(&part.replace("**", "*").replace("[^", "[!")).ok()?));
            }
        }
        (!parts.is_empty()).then_some(Self { is_exception, parts })
    }
}

fn matches(pattern: &[Option<Pattern>], parts: &[&str], or_below: bool) -> bool {
    match (pattern, parts) {
        ([], _) => true,
        (_, []) => or_below,
        ([None, rest @ ..], [_, below @ ..]) => matches(rest, parts, or_below) || matches(pattern, below, or_below),
        ([Some(first), rest @ ..], [part, below @ ..]) => first.matches(part) && matches(rest, below, or_below),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_rule_for_a_path_or_its_directories_decides() {
        for (rules, name, is_excluded) in [
            ("*.md", "a.md", true),
            ("*.md", "web/a.md", false),
            ("**.csv", "data/a.csv", true),
            ("a/./c", "a/c/d", true),
            ("!**/*.json\nconf", "conf/prod.json", true),
            ("**/*.md\n!public", "public/help.md", false),
            ("cache\n!README.md", "cache/", true),
            ("cache\n!cache/keep", "cache/", false),
            ("# a\n\n[", "a", false),
        ] {
            assert_eq!(DockerRules::parse(rules).excludes(Path::new(name), name.ends_with('/')), is_excluded, "{rules:?} {name}");
        }
    }
}
