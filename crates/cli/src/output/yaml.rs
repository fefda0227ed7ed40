//! Formats JSON values as YAML that parses back to the same value. Pure.

use serde_json::Value;

/// Without a final line end.
pub fn to_yaml(value: &Value) -> String {
    let mut text = String::new();
    write(&mut text, value, 0, LinePosition::Start);
    text.truncate(text.trim_end().len());
    text
}

/// What precedes a value on its line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LinePosition {
    Start,
    AfterKey,
    AfterDash,
}

fn write(text: &mut String, value: &Value, indent: usize, place: LinePosition) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            if place == LinePosition::AfterKey {
                text.push('\n');
            }
            for (at, (key, value)) in fields.iter().enumerate() {
                if at > 0 || place == LinePosition::AfterKey {
                    text.extend(std::iter::repeat_n(' ', indent));
                }
                text.push_str(&scalar(key));
                text.push(':');
                write(text, value, indent + 2, LinePosition::AfterKey);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            // A list under a key has the indent of the key, as in most manifests.
            let indent = if place == LinePosition::AfterKey { indent - 2 } else { indent };
            if place == LinePosition::AfterKey {
                text.push('\n');
            }
            for (at, item) in items.iter().enumerate() {
                if at > 0 || place == LinePosition::AfterKey {
                    text.extend(std::iter::repeat_n(' ', indent));
                }
                text.push_str("- ");
                write(text, item, indent + 2, LinePosition::AfterDash);
            }
        }
        leaf => {
            if place == LinePosition::AfterKey {
                text.push(' ');
            }
            text.push_str(&match leaf {
                Value::Object(_) => "{}".to_owned(),
                Value::Array(_) => "[]".to_owned(),
                Value::String(string) => scalar(string),
                other => other.to_string(),
            });
            text.push('\n');
        }
    }
}

/// Plain if both YAML 1.2 and 1.1 read it as a string, otherwise in double quotes with JSON's escapes.
fn scalar(string: &str) -> String {
    let first_is_safe = string.starts_with(|first: char| first.is_ascii_alphabetic() || matches!(first, '/' | '.' | '_' | '$'));
    let inner = |other: char| other.is_ascii_alphanumeric() || "/._-+$(){}@=, ".contains(other);
    let chars_are_safe = string.chars().enumerate().all(|(at, other)| inner(other) || (other == ':' && colon_is_safe(string, at)));
    let reserved = ["true", "false", "null", "yes", "no", "on", "off", "y", "n", ".inf", ".nan"];
    let is_word = !reserved.contains(&string.to_ascii_lowercase().as_str());
    let is_path_or_word = !string.starts_with('.') || string.starts_with("./") || string.starts_with("..");
    let plain = first_is_safe && chars_are_safe && is_word && is_path_or_word && !string.ends_with([' ', ':']);
    if plain { string.to_owned() } else { Value::from(string).to_string() }
}

fn colon_is_safe(string: &str, at: usize) -> bool {
    string[at + 1..].starts_with(|next: char| !next.is_whitespace())
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::json;

    use super::*;

    fn check(value: &Value, expected: Expect) {
        expected.assert_eq(&to_yaml(value));
    }

    #[test]
    fn writes_manifest_in_block_style() {
        check(
            &json!({
                "apiVersion": "shoal.dev/v1",
                "metadata": {"name": "hello", "labels": {}},
                "spec": {"components": {"web": {
                    "source": "sha256:00ff",
                    "args": ["--since", "24h"],
                    "routes": [{"host": "*.localhost", "path": "/", "exact": false, "methods": ["GET"]}, {"host": "b"}],
                    "scale": {"replicas": 2},
                }}},
            }),
            expect![[r#"
                apiVersion: shoal.dev/v1
                metadata:
                  name: hello
                  labels: {}
                spec:
                  components:
                    web:
                      source: sha256:00ff
                      args:
                      - "--since"
                      - "24h"
                      routes:
                      - host: "*.localhost"
                        path: /
                        exact: false
                        methods:
                        - GET
                      - host: b
                      scale:
                        replicas: 2"#]],
        );
    }

    #[test]
    fn quotes_ambiguous_strings() {
        check(
            &json!([
                "NO",
                "null",
                "1.5",
                "0x1",
                "",
                " a",
                "a: b",
                "a #b",
                "http://a:80/",
                "line\nbreak",
                "täg",
                "- x",
                "~",
                "ok then",
                "./a.wasm",
                ".5",
                true,
                7,
                null,
                [],
                [["x"]]
            ]),
            expect![[r#"
                - "NO"
                - "null"
                - "1.5"
                - "0x1"
                - ""
                - " a"
                - "a: b"
                - "a #b"
                - http://a:80/
                - "line\nbreak"
                - "täg"
                - "- x"
                - "~"
                - ok then
                - ./a.wasm
                - ".5"
                - true
                - 7
                - null
                - []
                - - - x"#]],
        );
    }
}
