//! Formats JSON values as YAML that parses back to the same value. Pure.

use serde_json::Value;

/// Without a final line end.
pub fn to_yaml(value: &Value) -> String {
    model::syntax::yaml::write(value).trim_end_matches('\n').to_owned()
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
                      - --since
                      - 24h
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
                - täg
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
