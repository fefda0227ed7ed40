//! Which objects a list has, and its columns.

use std::collections::BTreeMap;

use model::{kinds::Kind, selector::Selector};

use crate::output::views::TableShape;

#[derive(Debug, Clone)]
pub struct ListQuery {
    pub kind: Kind,
    /// One object, or the parts of one app.
    pub name: Option<String>,
    pub all_namespaces: bool,
    /// Only objects with these labels, and parts of such apps.
    pub selector: Option<Selector>,
    pub shape: TableShape,
}

impl ListQuery {
    /// Whether the selector accepts `labels`. It does not apply to a named object.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.name.is_some() || self.selector.as_ref().is_none_or(|selector| selector.matches(labels))
    }
}
