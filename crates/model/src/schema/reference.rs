//! docs/reference/manifest.md. Owns the layout of the page; the content comes from the tables.

use std::fmt::Write as _;

use crate::kinds::{
    self, Kind, METADATA,
    shape::{Record, Shape},
};

use super::type_name::type_of;

/// The reference page of the format: every field of every kind with its type and default, as Markdown. Kept as docs/reference/manifest.md.
pub fn reference_page() -> String {
    let mut out = String::from(REFERENCE_HEAD);
    let mut written = Vec::new();
    for kind in kinds::documents() {
        let _ = writeln!(out, "\n## {}\n\n{}{}", kind.name(), kind.doc(), standing(kind));
        if let Some(spec) = kind.spec() {
            section(&mut out, "spec", spec, &mut written);
        }
    }
    out.push_str("\n## metadata\n\nThe same for every kind.\n");
    table(&mut out, &METADATA);
    out
}

const REFERENCE_HEAD: &str = "# Manifest reference\n\n\
    Every field a manifest can contain. `shoal explain app.spec.components` shows the same in the terminal, `shoal schema` prints it as JSON Schema for\n\
    editors. A field changes only with a new `apiVersion`.\n\n\
    A document holds `apiVersion: shoal.dev/v1`, `kind`, `metadata` and `spec`; `status` is written by the cluster and ignored. A file may hold\n\
    several documents between `---` lines. `${var.NAME}` stands for a variable of `spec.vars`, and `$${var.` for the text `${var.`. Durations are written\n\
    `500ms`, `30s`, `5m`, `2h`, `7d`; sizes `16Ki`, `64Mi`, `1Gi`, `10M` or bytes; CPU `250m` or `1`.\n";

fn standing(kind: Kind) -> &'static str {
    match kind.spec() {
        Some(_) => "",
        None => " Read-only: the cluster writes it.",
    }
}

/// The table of `record` and, after it, those of the records inside that were not shown before.
fn section(out: &mut String, path: &str, record: &'static Record, written: &mut Vec<&'static str>) {
    if written.contains(&record.name) {
        return;
    }
    written.push(record.name);
    let _ = writeln!(out, "\n### {}\n\n`{path}`: {}", record.name, record.text());
    table(out, record);
    for field in record.fields {
        if let Some(inner) = field.shape.record() {
            let step = match field.shape {
                Shape::List(_) => format!("{path}.{}[]", field.name),
                shape if shape.is_map() => format!("{path}.{}.NAME", field.name),
                _ => format!("{path}.{}", field.name),
            };
            // `defaults` repeats the component, which is shown where it belongs.
            if !matches!(field.shape, Shape::Partial(_)) {
                section(out, &step, inner, written);
            }
        }
    }
}

fn table(out: &mut String, record: &Record) {
    let _ = writeln!(out, "\n| field | type | default | what |\n|---|---|---|---|");
    for field in record.fields {
        let default = match field.default {
            Some(default) => format!("`{default}`"),
            None if field.required => "required".to_owned(),
            None => String::new(),
        };
        let _ = writeln!(out, "| `{}` | {} | {default} | {} |", field.name, type_of(field), field.text());
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect_file;

    use super::*;

    #[test]
    fn manifest_reference_is_current() {
        expect_file!["../../../../docs/reference/manifest.md"].assert_eq(&reference_page());
    }
}
