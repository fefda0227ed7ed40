//! Spin's variables, and its templates: `Bearer {{ token }}`.

use std::collections::BTreeMap;

use serde_json::Value;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Variable {
    pub default: Option<String>,
    pub is_secret: bool,
}

pub type Variables = BTreeMap<String, Variable>;

/// Where Spin finds the value of the variable `name`.
pub fn environment_name(name: &str) -> String {
    format!("SPIN_VARIABLE_{}", name.to_ascii_uppercase().replace('-', "_"))
}

pub(super) fn declared(table: &Value) -> Variables {
    let variable =
        |fields: &Value| Variable { default: fields["default"].as_str().map(str::to_owned), is_secret: fields["secret"] == true };
    table.as_object().into_iter().flatten().map(|(name, fields)| (name.clone(), variable(fields))).collect()
}

/// Replaces each `{{ name }}` by `value(name)`, and the text between them by `plain(text)`. The error is a name without a value.
pub(super) fn render(template: &str, plain: fn(&str) -> String, value: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let (mut out, mut rest) = (String::new(), template);
    while let Some((before, (name, after))) = rest.split_once("{{").and_then(|(before, open)| Some((before, open.split_once("}}")?))) {
        out += &plain(before);
        out += &value(name.trim()).ok_or_else(|| name.trim().to_owned())?;
        rest = after;
    }
    Ok(out + &plain(rest))
}

/// `text` such that a manifest finds no variable in it.
pub(super) fn literal(text: &str) -> String {
    text.replace("${var.", "$${var.")
}
