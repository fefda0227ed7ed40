//! `$NAME`, `${NAME}` and `${NAME:-DEFAULT}` in the values of an env file. Errors never contain a value.
//!
//! Docker compose replaces an unset variable with nothing. This parser rejects it, because it may be the `$` of a
//! password.

use std::collections::BTreeMap;

use model::limits::MANIFEST_EXPANDED_BYTES_MAX;

/// The nesting limit for defaults.
const DEPTH_MAX: usize = 16;

/// The message and how to fix it.
pub type MessageAndHelp = (String, &'static str);

pub struct Variables<'a> {
    /// Variables of the previous lines and files.
    pub lines: &'a BTreeMap<String, String>,
    /// Variables of the process. They take precedence.
    pub environment: &'a dyn Fn(&str) -> Option<String>,
}

impl Variables<'_> {
    /// The value of a line that has only a name.
    pub fn inherited(&self, name: &str) -> Option<String> {
        (self.environment)(name)
    }

    /// Replaces the variables in `template`, and `$$` by `$`.
    pub fn interpolate(&self, template: &str) -> Result<String, MessageAndHelp> {
        self.interpolate_at(template, 0)
    }

    fn interpolate_at(&self, template: &str, depth: usize) -> Result<String, MessageAndHelp> {
        if depth > DEPTH_MAX {
            return Err(error("has too many nested defaults", "define the inner defaults on separate lines"));
        }
        let mut filled = String::new();
        let mut rest = template;
        while let Some(at) = rest.find('$') {
            filled.push_str(&rest[..at]);
            rest = &rest[at + 1..];
            let length = name_length(rest);
            if let Some(behind) = rest.strip_prefix('$') {
                filled.push('$');
                rest = behind;
            } else if let Some(inside) = rest.strip_prefix('{') {
                let end = closing_brace(inside).ok_or_else(malformed)?;
                filled.push_str(&self.expand_braces(&inside[..end], depth)?);
                rest = &inside[end + 1..];
            } else if length > 0 {
                filled.push_str(&self.value(&rest[..length]).ok_or_else(not_set)?);
                rest = &rest[length..];
            } else {
                filled.push('$');
            }
            if filled.len() > MANIFEST_EXPANDED_BYTES_MAX {
                return Err(error("is too long after variable expansion", "use shorter values or fewer of them"));
            }
        }
        filled.push_str(rest);
        Ok(filled)
    }

    /// Expands the text between `${` and `}`.
    fn expand_braces(&self, inside: &str, depth: usize) -> Result<String, MessageAndHelp> {
        let (name, operation) = inside.split_at(name_length(inside));
        if name.is_empty() {
            return Err(malformed());
        }
        let value = self.value(name);
        if operation.is_empty() {
            return value.ok_or_else(not_set);
        }
        // With a colon, an empty value counts as unset.
        let (value, operation) = match operation.strip_prefix(':') {
            Some(operation) => (value.filter(|value| !value.is_empty()), operation),
            None => (value, operation),
        };
        match (operation.split_at_checked(1), value) {
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            (Some(("-", other)), None) | (Some(("+", other)), Some(_)) => self.interpolate_at(other, depth + 1),
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", _)), None) => Err(error("needs a variable that has no value", "set it in the environment, or on an earlier line")),
            _ => Err(malformed()),
        }
    }

    fn value(&self, name: &str) -> Option<String> {
        (self.environment)(name).or_else(|| self.lines.get(name).cloned())
    }
}

/// The length of the variable name at the beginning of `text`.
fn name_length(text: &str) -> usize {
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    if text.starts_with(|first: char| first.is_ascii_digit()) { 0 } else { text.bytes().take_while(is_name).count() }
}

fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1;
    text.bytes().position(|byte| {
        match byte {
            b'{' => open += 1,
            b'}' => open -= 1,
            _ => {}
        }
        open == 0
    })
}

fn error(what: &str, help: &'static str) -> MessageAndHelp {
    (what.to_owned(), help)
}

fn not_set() -> MessageAndHelp {
    let help = "for a literal `$` write `$$`, or put the value in `'`; a variable must be set on an earlier line or in the \
                environment, or have a default: ${NAME:-DEFAULT}";
    error("names a variable that is not set", help)
}

fn malformed() -> MessageAndHelp {
    let help = "write ${NAME} or ${NAME:-DEFAULT}; for a literal `$` write `$$`, or put the value in `'`";
    error("has a `${` without a valid variable reference", help)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(template: &str) -> Result<String, MessageAndHelp> {
        let lines = [("HOST", "a.example"), ("EMPTY", ""), ("BOTH", "line")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let environment = |name: &str| (name == "BOTH").then(|| "environment".to_owned());
        Variables { lines: &lines.into(), environment: &environment }.interpolate(template)
    }

    #[test]
    fn interpolates_like_docker_compose() {
        for (template, expected) in [
            ("http://$HOST/${HOST}_x", "http://a.example/a.example_x"),
            ("$BOTH", "environment"),
            ("$$HOST costs $5 or 5$", "$HOST costs $5 or 5$"),
            ("${EMPTY}${NONE-b}${NONE:-c}", "bc"),
            ("${EMPTY-b}${EMPTY:-c}", "c"),
            ("${HOST:-b} ${HOST:?needed}", "a.example a.example"),
            ("${NONE:-${HOST}:80}", "a.example:80"),
            ("${NONE:-{\"a\": 1}}", "{\"a\": 1}"),
            ("${HOST:+tls}${NONE:+tls}${EMPTY:+tls}${EMPTY+set}", "tlsset"),
            ("${HOST:-$NONE}", "a.example"),
        ] {
            assert_eq!(fill(template).as_deref(), Ok(expected), "{template}");
        }
    }

    #[test]
    fn rejects_malformed_interpolation() {
        for (template, expected) in [
            ("pa$word", "names a variable that is not set"),
            ("${NONE}", "names a variable that is not set"),
            ("${EMPTY:?why}", "needs a variable that has no value"),
            ("${HOST", "without a valid variable reference"),
            ("${}", "without a valid variable reference"),
            ("${var.host}", "without a valid variable reference"),
            ("${HOST:}", "without a valid variable reference"),
            ("${HOST/a/ä}", "without a valid variable reference"),
            (&"${A:-".repeat(20_000), "without a valid variable reference"),
            (&format!("{}{}", "${A:-".repeat(20), "}".repeat(20)), "too many nested defaults"),
            (&"$HOST".repeat(500_000), "too long"),
        ] {
            let (what, _) = fill(template).expect_err("refused");
            assert!(what.contains(expected), "{what}");
        }
    }
}
