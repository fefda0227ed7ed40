//! `-o`: the output formats of lists, and the changes that a watch prints. Pure.

use serde_json::{Value, json};

use super::{columns::Columns, table::Table, yaml::to_yaml};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Format {
    /// A table with the default columns.
    #[default]
    Table,
    Wide,
    Json,
    Yaml,
    /// `app/hello`, one per line.
    Name,
    /// A table with columns selected by path.
    Columns(Columns),
}

impl std::str::FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "wide" => Ok(Self::Wide),
            "json" => Ok(Self::Json),
            "yaml" => Ok(Self::Yaml),
            "name" => Ok(Self::Name),
            other => match other.strip_prefix("custom-columns=") {
                Some(columns) => columns.parse().map(Self::Columns),
                None => Err(format!("`{other}` is not an output format: wide, json, yaml, name or custom-columns=TITLE:.path,…")),
            },
        }
    }
}

/// A list of objects that can be printed in any format.
#[derive(Debug, Clone)]
pub struct Listing {
    /// One row per object.
    pub table: Table,
    /// In the order of the rows.
    pub objects: Vec<Value>,
    /// `app/hello`, in the order of the rows.
    pub names: Vec<String>,
    /// One object was requested by name: JSON and YAML print it without a list.
    pub single: bool,
}

impl Listing {
    /// Without a final line end; empty when there are no objects.
    pub fn text(&self, format: &Format, width: Option<usize>) -> String {
        match format {
            Format::Table | Format::Wide if self.table.is_empty() => String::new(),
            Format::Table | Format::Wide => self.table.render(width),
            Format::Json => serde_json::to_string_pretty(&self.value()).expect("objects have string keys only"),
            Format::Yaml => self.documents(),
            Format::Name => self.names.join("\n"),
            Format::Columns(columns) => columns.table(&self.objects).render(width),
        }
    }

    /// One JSON object per line, as a watch prints them.
    pub fn json_lines(&self) -> String {
        self.objects.iter().map(Value::to_string).collect::<Vec<_>>().join("\n")
    }

    /// The objects that are new or changed since `before`; one JSON object per line.
    pub fn changes_since(&self, before: &Self, format: &Format, width: Option<usize>) -> String {
        // During a rollout two instances have the same name.
        let mut old: std::collections::BTreeMap<&String, Vec<&Value>> = Default::default();
        before.names.iter().zip(&before.objects).for_each(|(name, object)| old.entry(name).or_default().push(object));
        let now = self.names.iter().zip(&self.objects);
        let is_news: Vec<bool> = now.map(|(name, object)| !old.get(name).is_some_and(|known| known.contains(&object))).collect();
        let news = self.select(&is_news);
        match format {
            Format::Table | Format::Wide => news.table.render_below(&before.table, width),
            Format::Json => news.json_lines(),
            Format::Yaml => news.objects.iter().map(|object| format!("---\n{}", to_yaml(object))).collect::<Vec<_>>().join("\n"),
            Format::Name => news.names.join("\n"),
            Format::Columns(columns) => columns.table(&news.objects).render_below(&columns.table(&before.objects), width),
        }
    }

    /// Copies `fields` from `now`, so that their constant changes are not reported.
    pub fn copy_fields(&mut self, now: &Self, fields: &[&str]) {
        let known: std::collections::BTreeMap<&String, &Value> = now.names.iter().zip(&now.objects).collect();
        for (name, object) in self.names.iter().zip(&mut self.objects) {
            let Some((now, Value::Object(object))) = known.get(name).zip(Some(object)) else { continue };
            for field in fields {
                match now.get(field) {
                    Some(value) => object.insert((*field).to_owned(), value.clone()),
                    None => object.remove(*field),
                };
            }
        }
    }

    /// Appends `other`, a listing of the same kind. JSON then prints a list.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.table.append(other.table);
        self.objects.extend(other.objects);
        self.names.extend(other.names);
        Self { single: false, ..self }
    }

    fn select(&self, selected: &[bool]) -> Self {
        let objects = self.objects.iter().zip(selected).filter(|(_, selected)| **selected).map(|(object, _)| object.clone()).collect();
        let names = self.names.iter().zip(selected).filter(|(_, selected)| **selected).map(|(name, _)| name.clone()).collect();
        Self { table: self.table.select_rows(selected), objects, names, single: self.single }
    }

    fn value(&self) -> Value {
        match self.objects.as_slice() {
            [one] if self.single => one.clone(),
            all => json!({"apiVersion": model::kinds::API_VERSION, "kind": "List", "items": all}),
        }
    }

    /// Separate documents, so that the output can be applied.
    fn documents(&self) -> String {
        self.objects.iter().map(to_yaml).collect::<Vec<_>>().join("\n---\n")
    }
}

/// The `objects` of a [`Listing`].
pub fn values<T: serde::Serialize>(items: &[T]) -> Vec<Value> {
    items.iter().map(|item| json!(item)).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn listing(ready: &[(&str, u32)]) -> Listing {
        let mut table = Table::new(["name", "ready"]);
        ready.iter().for_each(|(name, count)| table.row([(*name).to_owned(), count.to_string()]));
        let objects = ready.iter().map(|(name, count)| json!({"name": name, "ready": count})).collect();
        let names = ready.iter().map(|(name, _)| format!("app/{name}")).collect();
        Listing { table, objects, names, single: false }
    }

    fn check(format: &str, expected: Expect) {
        let format = if format.is_empty() { Format::Table } else { format.parse().expect("a format") };
        expected.assert_eq(&listing(&[("a", 1), ("b", 2)]).text(&format, None));
    }

    #[test]
    fn renders_every_format() {
        check(
            "",
            expect![[r#"
            NAME   READY
            a      1
            b      2"#]],
        );
        check(
            "name",
            expect![[r#"
            app/a
            app/b"#]],
        );
        check(
            "yaml",
            expect![[r#"
            name: a
            ready: 1
            ---
            name: b
            ready: 2"#]],
        );
        check(
            "custom-columns=N:.name",
            expect![[r#"
            N
            a
            b"#]],
        );
        check(
            "json",
            expect![[r#"
            {
              "apiVersion": "shoal.dev/v1",
              "kind": "List",
              "items": [
                {
                  "name": "a",
                  "ready": 1
                },
                {
                  "name": "b",
                  "ready": 2
                }
              ]
            }"#]],
        );
        assert!("table".parse::<Format>().is_err());
    }

    #[test]
    fn merges_listings() {
        let both = Listing { single: true, ..listing(&[("a", 1)]) }.merge(Listing { single: true, ..listing(&[("long", 2)]) });
        assert_eq!(both.text(&Format::Table, None), "NAME   READY\na      1\nlong   2");
        assert!(both.text(&Format::Json, None).contains("\"kind\": \"List\""));
    }

    #[test]
    fn watch_prints_changed_objects() {
        let before = listing(&[("a", 1), ("b", 2)]);
        let after = listing(&[("a", 1), ("b", 3), ("c", 1)]);
        assert_eq!(after.changes_since(&before, &Format::Table, None), "b      3\nc      1");
        assert_eq!(after.changes_since(&before, &Format::Json, None), "{\"name\":\"b\",\"ready\":3}\n{\"name\":\"c\",\"ready\":1}");
        assert_eq!(after.changes_since(&after, &Format::Table, None), "");
        let swapping = listing(&[("a", 1), ("a", 2)]);
        assert_eq!(swapping.changes_since(&swapping, &Format::Table, None), "", "two objects with the same name");
        let mut before = before;
        before.copy_fields(&after, &["ready"]);
        assert_eq!(after.changes_since(&before, &Format::Name, None), "app/c", "copied fields are not reported");
    }
}
