//! Holds a tree against the tables of `kinds`: every unknown field, wrong type, missing field and field not in effect, each with its place and remedy.
//! Owns the wording of these problems; must never decide what a value means to an app.

use std::{collections::HashMap, ptr, sync::LazyLock};

use serde_json::{Map, Value as Json};

use super::{
    field_path::join,
    host, http_syntax,
    wording::{found, near, object},
};
use crate::{
    Code,
    egress::EgressRule,
    id::{Digest, InvalidId, Name},
    kinds::{
        self, METADATA,
        shape::{Field, Record, Shape},
    },
    links::LinkTarget,
    omitted::UNRESTRICTED,
    problem::Problem,
    quantity::{Bytes, CpuMillis, Millis},
    remote,
    syntax::{
        text::{FALSE_SPACE_HELP, false_space},
        tree::{Entry, Node, Place, Resolved, Scalar, Style, Value},
        yaml,
    },
    upstream::UpstreamTarget,
};

/// The walk over one document. Values come out as JSON with the user's keys: durations in milliseconds, sizes in bytes, processors in thousandths.
#[derive(Default)]
pub(super) struct Walk {
    /// What was wrong.
    pub problems: Vec<Problem>,
    /// The document is a Secret, so a misplaced value must not be quoted.
    pub is_secret: bool,
}

impl Walk {
    /// The value of `node`, which stands at `path`, or nothing when it is wrong.
    pub fn value(&mut self, shape: Shape, node: &Node, path: &str) -> Option<Json> {
        match (shape, &node.value) {
            (Shape::Record(record), Value::Map(_)) => Some(self.record(record, node, &node.place, path, true)),
            (Shape::Partial(record), Value::Map(_)) => Some(self.record(record, node, &node.place, path, false)),
            (Shape::WordOr(_, record), Value::Map(entries)) if entries.iter().all(|entry| entry.node.is_null()) => {
                self.refuse_empty(record, node, path)
            }
            (Shape::WordOr(_, record) | Shape::RawOr(record) | Shape::SourceOr(record), Value::Map(_)) => {
                Some(self.record(record, node, &node.place, path, true))
            }
            (Shape::Settings, Value::Map(entries)) => self.settings(entries, path),
            (Shape::Map(inner), Value::Map(entries)) => Some(self.map(*inner, entries, path)),
            (Shape::Names(inner), Value::Map(entries)) => Some(self.names(*inner, entries, path)),
            (Shape::OneOrList(inner), Value::Map(_)) => Some(Json::Array(self.value(*inner, node, path).into_iter().collect())),
            (Shape::List(inner) | Shape::OneOrList(inner), Value::List(items)) => {
                let values = items.iter().enumerate().filter_map(|(index, item)| self.value(*inner, item, &format!("{path}[{index}]")));
                Some(Json::Array(values.collect()))
            }
            (_, Value::Scalar(scalar)) => self.scalar(shape, scalar, node, path),
            _ => self.wrong_type(shape, node, path),
        }
    }

    /// The fields of `record` in `node`. `place` is marked when one is missing.
    pub fn record(&mut self, record: &'static Record, node: &Node, place: &Place, path: &str, complete: bool) -> Json {
        let mut values = Map::new();
        for entry in node.entries() {
            let Some(field) = record.field(&entry.key) else {
                self.unknown(record, entry, path);
                continue;
            };
            let path = join(path, &entry.key);
            if entry.node.is_null() && !field.required {
                continue;
            }
            let is_removed = field.removable && entry.node.text() == Some(UNRESTRICTED);
            let value = if is_removed { Some(Json::Null) } else { self.entry(field.shape, entry, &path) };
            values.extend(value.map(|value| (entry.key.clone(), value)));
        }
        if complete {
            for field in record.fields.iter().filter(|field| is_missing(record, field, node)) {
                self.missing(field, place, path);
            }
        }
        self.exclusive(record, node, path);
        Json::Object(values)
    }

    fn map(&mut self, inner: Shape, entries: &[Entry], path: &str) -> Json {
        let mut values = Map::new();
        for entry in entries {
            if self.refuse_key(entry, path) {
                continue;
            }
            if let Some(value) = self.entry(inner, entry, &join(path, &entry.key)) {
                values.insert(entry.key.clone(), value);
            }
        }
        Json::Object(values)
    }

    fn names(&mut self, inner: Shape, entries: &[Entry], path: &str) -> Json {
        // What `map` refuses is no wrong name.
        let is_refused = |entry: &Entry| is_merge_key(entry) || false_space(&entry.key).is_some();
        for entry in entries.iter().filter(|entry| !is_refused(entry)) {
            if let Err(invalid) = entry.key.parse::<Name>() {
                let problem = Problem::new(Code::E0106, format!("`{}` is not a valid name for an entry of {}", entry.key, object(path)));
                self.report(problem.label("not a name").help(name_help(&entry.key, &invalid)), &join(path, &entry.key), &entry.key_place);
            }
        }
        let valid: Vec<Entry> = entries.iter().filter(|entry| is_refused(entry) || entry.key.parse::<Name>().is_ok()).cloned().collect();
        self.map(inner, &valid, path)
    }

    /// Refuses a key that no map can have: a merge key, and one with a character that YAML does not take for a space.
    fn refuse_key(&mut self, entry: &Entry, path: &str) -> bool {
        let problem = if is_merge_key(entry) {
            merge_key(Problem::new(Code::E0102, format!("unknown field `<<` in {}", object(path))), path)
        } else if let Some((_, name)) = false_space(&entry.key) {
            Problem::new(Code::E0101, format!("{name} is used where YAML needs a space"))
                .label("not an ordinary space")
                .help(FALSE_SPACE_HELP)
        } else {
            return false;
        };
        self.report(problem, &join(path, &entry.key), &entry.key_place);
        true
    }

    /// The value of `entry`, which stands at `path`. An empty record is one whose fields are all missing.
    pub fn entry(&mut self, inner: Shape, entry: &Entry, path: &str) -> Option<Json> {
        match (inner, &entry.node.value) {
            (Shape::Record(record), Value::Map(_)) => Some(self.record(record, &entry.node, &entry.key_place, path, true)),
            (Shape::Record(record), _) if entry.node.is_null() => Some(self.record(record, &entry.node, &entry.key_place, path, true)),
            _ => self.value(inner, &entry.node, path),
        }
    }

    /// `config` is a map of values, or `{config: NAME}`, which names a Config: that comes out as the name alone.
    fn settings(&mut self, entries: &[Entry], path: &str) -> Option<Json> {
        match entries {
            [Entry { key, node: node @ Node { value: Value::Scalar(_), .. }, .. }] if key == "config" => {
                self.value(Shape::Name, node, &join(path, key))
            }
            _ => Some(self.map(Shape::Raw, entries, path)),
        }
    }

    fn scalar(&mut self, shape: Shape, scalar: &Scalar, node: &Node, path: &str) -> Option<Json> {
        let text = scalar.text.as_str();
        let bare = scalar.style != Style::Quoted;
        match shape {
            Shape::Raw | Shape::RawOr(_) if scalar.resolve() != Resolved::Null => Some(text.into()),
            Shape::Text if scalar.resolve() == Resolved::Text => Some(text.into()),
            Shape::Name if scalar.resolve() == Resolved::Text => self.name(text, node, path),
            Shape::Source if scalar.resolve() == Resolved::Text => self.source(text, node, path),
            Shape::SourceOr(_) if scalar.resolve() == Resolved::Text => {
                self.source(text, node, &join(path, "source")).map(|source| serde_json::json!({"source": source}))
            }
            Shape::Egress if scalar.resolve() == Resolved::Text => self.egress(text, node, path),
            Shape::UpstreamTarget if scalar.resolve() == Resolved::Text => {
                self.parsed(host::destination(text).parse::<UpstreamTarget>().map(|target| target.to_string().into()), node, path)
            }
            Shape::Link if scalar.resolve() == Resolved::Text => {
                self.parsed(text.parse::<LinkTarget>().map(|target| target.to_string().into()), node, path)
            }
            Shape::Neighbor if scalar.resolve() == Resolved::Text => {
                self.parsed(LinkTarget::of_placement(text).map(|target| target.to_string().into()), node, path)
            }
            Shape::Method if scalar.resolve() == Resolved::Text => self.method(text, node, path),
            Shape::Boolean if bare => match text {
                "true" => Some(true.into()),
                "false" => Some(false.into()),
                _ => self.wrong_type(shape, node, path),
            },
            Shape::Integer { min, max } if bare => self.integer(text, min, max, node, path),
            Shape::Duration => self.parsed(text.parse::<Millis>().map(|millis| millis.0.into()), node, path),
            Shape::Size => self.parsed(text.parse::<Bytes>().map(|bytes| bytes.0.into()), node, path),
            Shape::Cpu => self.parsed(text.parse::<CpuMillis>().map(|millis| millis.0.into()), node, path),
            Shape::Percent | Shape::CountOrPercent => self.share(shape, text, node, path),
            Shape::Word(words) | Shape::WordOr(words, _) if scalar.resolve() != Resolved::Null => self.word(shape, words, text, node, path),
            _ => self.wrong_type(shape, node, path),
        }
    }

    fn name(&mut self, text: &str, node: &Node, path: &str) -> Option<Json> {
        match text.parse::<Name>() {
            Ok(name) => Some(name.as_str().into()),
            Err(invalid) => {
                let problem = Problem::new(Code::E0106, format!("`{text}` is not a name for {}", object(path))).label("not a name");
                self.report(problem.help(name_help(text, &invalid)), path, &node.place);
                None
            }
        }
    }

    fn integer(&mut self, text: &str, min: u64, max: u64, node: &Node, path: &str) -> Option<Json> {
        if crate::syntax::tree::resolve(text) != Resolved::Integer {
            return self.wrong_type(Shape::Integer { min, max }, node, path);
        }
        match text.strip_prefix('+').unwrap_or(text).parse::<u64>() {
            Ok(number) if (min..=max).contains(&number) => Some(number.into()),
            _ => {
                let bounds = if max == u64::MAX { format!("at least {min}") } else { format!("{min} to {max}") };
                let problem = Problem::new(Code::E0106, format!("{} is {text}, and it must be {bounds}", object(path)));
                self.report(problem.label("out of range").help(format!("write a whole number, {bounds}")), path, &node.place);
                None
            }
        }
    }

    fn share(&mut self, shape: Shape, text: &str, node: &Node, path: &str) -> Option<Json> {
        let number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse::<u64>().ok()).flatten();
        match (shape, text.strip_suffix('%')) {
            (_, Some(percent)) if number(percent.trim_end()).is_some_and(|percent| percent <= 1_000) => {
                Some(format!("{}%", percent.trim_end()).into())
            }
            (Shape::CountOrPercent, None) if number(text).is_some() => number(text).map(Into::into),
            _ => self.wrong_type(shape, node, path),
        }
    }

    fn word(&mut self, shape: Shape, words: &[&str], text: &str, node: &Node, path: &str) -> Option<Json> {
        if words.contains(&text) {
            return Some(text.into());
        }
        let choice = match shape {
            Shape::WordOr(_, record) => format!("{} or {}", words.join(", "), example(record)),
            _ => format!("one of {}", words.join(", ")),
        };
        let problem = Problem::new(Code::E0106, format!("{} is `{text}`, and it must be {choice}", object(path)));
        let guess =
            || near(text, words.iter().copied()).map_or_else(|| format!("write {choice}"), |word| format!("did you mean `{word}`?"));
        let help = super::alternatives::of_word(words, text).map_or_else(guess, str::to_owned);
        self.report(problem.label("not an allowed value").help(help), path, &node.place);
        None
    }

    /// Rejects a record without a field: it would mean the same as leaving it out, which its author hardly intended.
    fn refuse_empty(&mut self, record: &Record, node: &Node, path: &str) -> Option<Json> {
        let problem = Problem::new(Code::E0105, format!("{} is empty", object(path))).label("no field set");
        let key = path.rsplit('.').next().unwrap_or(path);
        self.report(problem.help(format!("write   {key}: {}   or leave it out", example(record))), path, &node.place);
        None
    }

    fn method(&mut self, text: &str, node: &Node, path: &str) -> Option<Json> {
        match http_syntax::method(&text.to_ascii_uppercase()) {
            Ok(()) => Some(text.into()),
            Err(help) => {
                let problem = Problem::new(Code::E0106, format!("{} is `{text}`, which a route cannot match", object(path)));
                self.report(problem.label("invalid").help(help), path, &node.place);
                None
            }
        }
    }

    fn source(&mut self, text: &str, node: &Node, path: &str) -> Option<Json> {
        if remote::is_remote(text) && path.ends_with(".source") {
            return self.parsed(text.parse::<remote::Remote>().map(|_| text.into()), node, path);
        }
        if remote::is_remote(text) {
            let problem = Problem::new(Code::E0107, format!("{}: only `source` can be a URL", object(path)));
            self.report(problem.label("not supported in this version").help("download the file, and write its path"), path, &node.place);
            return None;
        }
        if text.starts_with("sha256:") {
            return self.parsed(text.parse::<Digest>().map(|digest| digest.to_string().into()), node, path);
        }
        if text.trim().is_empty() || text.contains('\0') {
            let problem = Problem::new(Code::E0106, format!("{} names no file", object(path)));
            self.report(problem.help("write the file's path: source: ./app.wasm"), path, &node.place);
            return None;
        }
        Some(text.into())
    }

    fn egress(&mut self, text: &str, node: &Node, path: &str) -> Option<Json> {
        let rule = host::destination(text).parse::<EgressRule>();
        self.parsed(rule.map(|rule| rule.to_string().into()), node, path)
    }

    /// The value of something with its own grammar, or its complaint.
    fn parsed(&mut self, result: Result<Json, impl std::error::Error>, node: &Node, path: &str) -> Option<Json> {
        match result {
            Ok(value) => Some(value),
            Err(invalid) => {
                let message = invalid.to_string();
                let (what, rule) = message.split_once(": ").unwrap_or((&message, ""));
                let problem = Problem::new(Code::E0106, format!("{}: {what}", object(path)));
                self.report(problem.label("invalid").help(rule), path, &node.place);
                None
            }
        }
    }

    fn wrong_type<T>(&mut self, shape: Shape, node: &Node, path: &str) -> Option<T> {
        if self.is_secret && path.starts_with("spec") && !node.is_null() {
            let problem = Problem::new(Code::E0103, format!("{} must be {}", object(path), shape.called()));
            self.report(problem.help("write   spec: {data: {KEY: \"VALUE\"}}"), path, &node.place);
            return None;
        }
        let problem = Problem::new(Code::E0103, format!("{} must be {}, and this is {}", object(path), shape.called(), found(node)));
        if let Value::Scalar(Scalar { text, style: Style::Plain }) = &node.value
            && let Some((_, name)) = false_space(text)
            && (shape.record().is_some() || shape.is_map())
        {
            self.report(problem.label(format!("{name} follows the colon")).help(FALSE_SPACE_HELP), path, &node.place);
            return None;
        }
        let last = path.rsplit('.').next().unwrap_or(path);
        let key = last.split('[').next().unwrap_or(last);
        let help = match (shape, &node.value) {
            (Shape::Text | Shape::Raw, Value::Scalar(_)) if node.is_null() => format!("for an empty string write {key}: \"\""),
            (_, Value::Scalar(_)) if node.is_null() => String::new(),
            (
                Shape::Text | Shape::Name | Shape::Source | Shape::Link | Shape::Neighbor | Shape::Method | Shape::Raw,
                Value::Scalar(scalar),
            ) => {
                format!("quote it: {key}: \"{}\"", scalar.text)
            }
            (Shape::Boolean, Value::Scalar(scalar)) => match scalar.text.to_ascii_lowercase().as_str() {
                "yes" | "on" | "y" | "true" | "1" => format!("write {key}: true"),
                "no" | "off" | "n" | "false" | "0" => format!("write {key}: false"),
                _ => String::new(),
            },
            (Shape::Integer { .. }, Value::Scalar(Scalar { text, style: Style::Quoted }))
                if crate::syntax::tree::resolve(text) == Resolved::Integer =>
            {
                format!("remove the quotes: {key}: {text}")
            }
            (Shape::List(inner) | Shape::OneOrList(inner), Value::Scalar(scalar)) => {
                match inner.record().and_then(|record| record.fields.first()) {
                    Some(first) => format!("write   {key}: [{{{}: {}}}]", first.name, scalar.text),
                    None => format!("put it into a list: {key}: [{}]", scalar.text),
                }
            }
            (Shape::List(_), Value::Map(_)) => format!("put a `-` in front: {key} is a list"),
            _ => String::new(),
        };
        self.report(problem.label(format!("expected {}", short(shape))).help(help), path, &node.place);
        None
    }

    fn unknown(&mut self, record: &Record, entry: &Entry, path: &str) {
        let key = entry.key.as_str();
        let problem = Problem::new(Code::E0102, format!("unknown field `{key}` in {}", object(path)));
        let has_it = |field: &&Field| field.shape.record().is_some_and(|inner| inner.field(key).is_some());
        let inside = record.fields.iter().find(has_it);
        let names = || record.fields.iter().map(|field| field.name);
        let problem = if key == "<<" {
            merge_key(problem, path)
        } else if let Some((_, name)) = false_space(key) {
            problem.label(format!("it contains {name}")).help(FALSE_SPACE_HELP)
        } else if let Some(help) = super::alternatives::of_field(record.name, key) {
            problem.label("unknown field").help(help)
        } else if let Some(name) = super::wording::foreign(key).filter(|name| record.field(name).is_some()) {
            problem.label(format!("here it is called `{name}`")).help(format!("write `{name}`"))
        } else if let Some(name) = near(key, names()) {
            problem.label(format!("did you mean `{name}`?")).help(format!("write `{name}`"))
        } else if let Some(field) = inside {
            problem.label(format!("`{key}` belongs under `{}`", field.name)).help(format!("write {}: {{{key}: …}}", field.name))
        } else if record.fields.is_empty() {
            problem.label("no fields are allowed here").help("remove it")
        } else {
            let known = names().collect::<Vec<_>>().join(", ");
            problem.label("unknown field").help(format!("the fields are {known}"))
        };
        self.report(problem, &join(path, key), &entry.key_place);
    }

    fn missing(&mut self, field: &Field, place: &Place, path: &str) {
        let problem = Problem::new(Code::E0105, format!("{} has no `{}`", object(path), field.name));
        let label = format!("`{}` is missing here", field.name);
        self.report(problem.label(label).help(format!("add   {}", line_of(field))), &join(path, field.name), place);
    }

    fn exclusive(&mut self, record: &Record, node: &Node, path: &str) {
        let used = |group: &[&str]| node.entries().iter().find(|entry| !entry.node.is_null() && group.contains(&entry.key.as_str()));
        let mut uses: Vec<&Entry> = record.exclusive.iter().filter_map(|group| used(group)).collect();
        uses.sort_by_key(|entry| (entry.key_place.line, entry.key_place.column));
        if let [first, second, ..] = uses.as_slice() {
            let problem =
                Problem::new(Code::E0112, format!("`{}` and `{}` of {} are mutually exclusive", first.key, second.key, object(path)));
            let label = format!("`{}` is set on line {}", first.key, first.key_place.line);
            self.report(problem.label(label).help("keep one of them"), &join(path, &second.key), &second.key_place);
        }
    }

    /// Notes a problem at a place.
    pub fn report(&mut self, problem: Problem, path: &str, place: &Place) {
        self.problems.push(problem.at(path).span(Some(place.span())));
    }
}

/// Whether `node` lacks the required `field`, and has no field that excludes it.
fn is_missing(record: &Record, field: &Field, node: &Node) -> bool {
    let exclusive = || record.exclusive.iter().copied().flatten();
    let is_set = |name: &&str| node.get(name).is_some_and(|value| !value.is_null());
    let has_alternative = exclusive().any(|name| *name == field.name) && exclusive().any(is_set);
    field.required && node.get(field.name).is_none() && !has_alternative
}

/// Whether `entry` is a merge key of YAML 1.1, and not an ordinary one that is called `<<`.
fn is_merge_key(entry: &Entry) -> bool {
    entry.key == "<<" && !matches!(entry.node.value, Value::Scalar(_))
}

/// `problem`, of the merge key in the map at `path`, with what to write in its place.
pub(super) fn merge_key(problem: Problem, path: &str) -> Problem {
    let is_shared = path.starts_with("spec.components");
    let help = if is_shared { "put shared settings in defaults: spec: {defaults: {…}}" } else { "write the keys themselves here" };
    problem.label("merge keys are not supported").help(help)
}

/// `field` with something in place of its value.
fn line_of(field: &Field) -> String {
    let value = match field.shape {
        Shape::Source => "./app.wasm",
        Shape::Name => "NAME",
        Shape::Map(_) | Shape::Names(_) | Shape::Record(_) => "{…}",
        Shape::List(_) => "[…]",
        _ => "…",
    };
    format!("{}: {value}", field.name)
}

/// `record` with its first field.
fn example(record: &Record) -> String {
    let field = record.fields.first();
    format!("{{{}}}", field.map(line_of).unwrap_or_default())
}

fn short(shape: Shape) -> String {
    match shape {
        Shape::Record(_) | Shape::Partial(_) => "a map".to_owned(),
        other => other.called(),
    }
}

/// How to write the name that `text` tried to be.
fn name_help(text: &str, invalid: &InvalidId) -> String {
    let name = text.to_ascii_lowercase().replace(['_', '.', ' '], "-");
    if name.parse::<Name>().is_ok() { format!("write `{name}`: {}", invalid.rule) } else { invalid.rule.to_owned() }
}

/// By the address of the field, which is part of a static table.
static DEFAULTS: LazyLock<HashMap<usize, Json>> = LazyLock::new(|| {
    let mut defaults = HashMap::new();
    let mut seen = Vec::new();
    gather(&METADATA, &mut defaults, &mut seen);
    for (_, spec) in kinds::writable() {
        gather(spec, &mut defaults, &mut seen);
    }
    defaults
});

/// The value that `field` has when it is left out, as the walk gives it.
pub(super) fn default_of(field: &'static Field) -> Option<&'static Json> {
    DEFAULTS.get(&ptr::from_ref(field).addr())
}

fn gather(record: &'static Record, defaults: &mut HashMap<usize, Json>, seen: &mut Vec<usize>) {
    let address = ptr::from_ref(record).addr();
    if seen.contains(&address) {
        return;
    }
    seen.push(address);
    for field in record.fields {
        if let Some(value) = parsed_default(field) {
            defaults.insert(ptr::from_ref(field).addr(), value);
        }
        if let Some(inner) = field.shape.record() {
            gather(inner, defaults, seen);
        }
    }
}

fn parsed_default(field: &'static Field) -> Option<Json> {
    let read = yaml::read(field.default?, field.name);
    Walk::default().value(field.shape, read.documents.first()?, field.name)
}

/// The fields of a map; none of anything else.
pub(super) fn entries(value: &Json) -> impl Iterator<Item = (&String, &Json)> {
    value.as_object().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        kinds::COMPONENT,
        scale::{AutoScale, Concurrency},
    };

    #[test]
    fn auto_scale_has_the_defaults_of_its_fields() {
        let record = |record: &'static Record, name: &str| record.field(name).and_then(|field| field.shape.record()).expect("a record");
        let value = |record: &'static Record, name: &str| record.field(name).and_then(default_of).cloned().expect("a default");
        let scale = record(&COMPONENT, "scale");
        let AutoScale { min, max, concurrency: Concurrency::Percent(percent), down_after } = AutoScale::default() else {
            panic!("a share")
        };
        assert_eq!([value(scale, "min"), value(scale, "max")], [json!(min), json!(max)]);
        assert_eq!(value(record(scale, "target"), "concurrency"), json!(format!("{percent}%")));
        assert_eq!(value(record(scale, "stabilize"), "down"), json!(down_after));
    }
}
