//! How the fields of the manifest format are declared: [`record`], and the shapes of values. Must never know a particular field.

/// What a value may be.
#[derive(Debug, Clone, Copy)]
pub enum Shape {
    /// Text; a bare number or boolean is refused.
    Text,
    /// Text, where a bare number or boolean counts as written: `PORT: 8080`.
    Raw,
    /// A DNS label.
    Name,
    /// Where a component's bytes come from.
    Source,
    /// What a component may reach: `https://api.example:443`.
    Egress,
    /// A server of an upstream: `http://10.0.4.7:8080`.
    UpstreamTarget,
    /// A component that a link leads to: `api` or `shop/api`.
    Link,
    /// A component that a placement rule names: `db` or `shop/db`.
    Neighbor,
    /// A method of HTTP that a route can take, in upper or lower case.
    Method,
    /// `true` or `false`.
    Boolean,
    /// A whole number in a range.
    Integer {
        /// Smallest.
        min: u64,
        /// Largest.
        max: u64,
    },
    /// `30s`
    Duration,
    /// `64Mi`
    Size,
    /// `250m`
    Cpu,
    /// `20%`
    Percent,
    /// `3` or `25%`
    CountOrPercent,
    /// One of these words.
    Word(&'static [&'static str]),
    /// One of these words, or a record.
    WordOr(&'static [&'static str], &'static Record),
    /// Text, or a record with the source of the text.
    RawOr(&'static Record),
    /// A record, or only its `source`.
    SourceOr(&'static Record),
    /// Fields.
    Record(&'static Record),
    /// Fields, none of them required: missing ones are set elsewhere.
    Partial(&'static Record),
    /// A map of values to `wasi:config`, or `{config: NAME}`.
    Settings,
    /// Values by free keys.
    Map(&'static Shape),
    /// Values by names.
    Names(&'static Shape),
    /// Values in order.
    List(&'static Shape),
    /// A list, whose only record may be written without it.
    OneOrList(&'static Shape),
}

/// A set of fields.
#[derive(Debug)]
pub struct Record {
    /// Its name in the schema.
    pub name: &'static str,
    /// One sentence.
    pub doc: &'static [&'static str],
    /// The fields in the order they are shown.
    pub fields: &'static [Field],
    /// Sets of fields of which only one may be used.
    pub exclusive: &'static [&'static [&'static str]],
}

/// One field.
#[derive(Debug, Clone, Copy)]
pub struct Field {
    /// Its name.
    pub name: &'static str,
    /// What it does, line by line.
    pub doc: &'static [&'static str],
    /// What it may hold.
    pub shape: Shape,
    /// Whether it must be there.
    pub required: bool,
    /// Its value when it is left out, as YAML.
    pub default: Option<&'static str>,
    /// Whether a printed manifest has it also where it holds its default.
    pub printed: bool,
    /// Whether the canonical form leaves it out where it holds its default.
    pub omit_default: bool,
    /// Whether it also takes [`crate::omitted::UNRESTRICTED`].
    pub removable: bool,
}

impl Record {
    /// The field called `name`.
    pub fn field(&self, name: &str) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// What it is, in one text.
    pub fn text(&self) -> String {
        text(self.doc)
    }
}

impl Field {
    /// A field that may be left out.
    pub const fn new(name: &'static str, doc: &'static [&'static str], shape: Shape) -> Self {
        Self { name, doc, shape, required: false, default: None, printed: false, omit_default: false, removable: false }
    }

    /// It must be there.
    pub const fn required(mut self) -> Self {
        self.required = true;
        self
    }

    /// Its value when left out, as YAML.
    pub const fn default(mut self, yaml: &'static str) -> Self {
        self.default = Some(yaml);
        self
    }

    /// The canonical form leaves its default out, as it did before the field was in effect.
    pub const fn omit_default(mut self) -> Self {
        self.omit_default = true;
        self
    }

    /// It also takes [`crate::omitted::UNRESTRICTED`].
    pub const fn removable(mut self) -> Self {
        self.removable = true;
        self
    }

    /// A printed manifest has it also where it holds its default.
    pub const fn printed(mut self) -> Self {
        self.printed = true;
        self
    }

    /// What it does, in one text.
    pub fn text(&self) -> String {
        text(self.doc)
    }
}

impl Shape {
    /// A count of which 0 makes sense.
    pub const COUNT: Self = Self::Integer { min: 0, max: 1_000_000 };

    /// A count of at least one.
    pub const AT_LEAST_ONE: Self = Self::Integer { min: 1, max: 1_000_000 };

    /// The record inside, through lists and maps, when there is one.
    pub fn record(self) -> Option<&'static Record> {
        match self {
            Self::Record(record) | Self::Partial(record) | Self::WordOr(_, record) | Self::RawOr(record) | Self::SourceOr(record) => {
                Some(record)
            }
            Self::Map(inner) | Self::Names(inner) | Self::List(inner) | Self::OneOrList(inner) => inner.record(),
            _ => None,
        }
    }

    /// Whether keys stand between this and the record inside.
    pub fn is_map(self) -> bool {
        matches!(self, Self::Map(_) | Self::Names(_))
    }

    /// What a value of this shape is called in a sentence.
    pub fn called(self) -> String {
        match self {
            Self::Text | Self::Raw => "text".into(),
            Self::Name => "a name".into(),
            Self::Source => "the path of a file or a digest".into(),
            Self::Egress => "a destination like https://api.example:443".into(),
            Self::UpstreamTarget => "a server like http://10.0.4.7:8080".into(),
            Self::Link | Self::Neighbor => "a component like api".into(),
            Self::Method => "a method like GET".into(),
            Self::Boolean => "true or false".into(),
            Self::Integer { .. } => "a whole number".into(),
            Self::Duration => "a duration like 30s".into(),
            Self::Size => "a size like 64Mi".into(),
            Self::Cpu => "a CPU quantity like 250m".into(),
            Self::Percent => "a percentage like 20%".into(),
            Self::CountOrPercent => "a whole number or a percentage like 25%".into(),
            Self::Word(words) => format!("one of {}", words.join(", ")),
            Self::WordOr(words, record) => format!("{}, or a map of {}", words.join(", "), names(record)),
            Self::RawOr(record) => format!("text, or a map of {}", names(record)),
            Self::SourceOr(record) => format!("the path of a file, or a map of {}", names(record)),
            Self::Record(record) | Self::Partial(record) => format!("a map of {}", names(record)),
            Self::Settings | Self::Map(_) | Self::Names(_) => "a map".into(),
            Self::List(_) => "a list".into(),
            Self::OneOrList(_) => "a map, or a list of maps".into(),
        }
    }
}

/// The first fields of `record`: all of them would make a long sentence.
fn names(record: &Record) -> String {
    let mut names: Vec<&str> = record.fields.iter().map(|field| field.name).take(4).collect();
    if record.fields.len() > names.len() {
        names.push("…");
    }
    names.join(", ")
}

fn text(lines: &[&str]) -> String {
    lines.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ")
}

/// Declares the fields of a record, each once:
///
/// ```text
/// /// Description.
/// "timeout": Shape::Duration; default("30s") => timeout: Millis,
/// ```
///
/// With `as Type` behind the name it also declares the struct of a parsed manifest, with a member for each field that has a `=> member: Type`. Its serde form is the
/// canonical JSON, so the order of members must stay. Write a new one as `=> optional member: Type`: an app that does not use it then keeps its identity.
macro_rules! record {
    ($(#[doc = $doc:literal])+ pub $static:ident $name:literal $([$($group:expr),+])? { $($fields:tt)* }) => {
        $crate::kinds::shape::record!(@fields { [$($doc),+] $static $name [$($(&$group),+)?] } [] [] $($fields)*);
    };
    ($(#[doc = $doc:literal])+ $(#[derive($($derive:ident),+)])? pub $static:ident $name:literal $([$($group:expr),+])? as $type:ident { $($fields:tt)* }) => {
        $crate::kinds::shape::record!(
            @fields { [$($doc),+] $static $name [$($(&$group),+)?] $type [$($($derive),+)?] } [] [] $($fields)*
        );
    };
    // A member that the canonical form leaves out where it is empty.
    (
        @fields $head:tt [$($rows:tt)*] [$($members:tt)*]
        $(#[doc = $doc:literal])+ $field:literal: $shape:expr $(; $($word:ident($($argument:expr)?))+)?
            => optional $member:ident: $type:ty, $($rest:tt)*
    ) => {
        $crate::kinds::shape::record!(
            @fields $head [$($rows)*] [$($members)*]
            $(#[doc = $doc])+ $field: $shape $(; $($word($($argument)?))+)?
                => #[serde(default, skip_serializing_if = "crate::kinds::shape::is_empty")] $member: $type,
            $($rest)*
        );
    };
    // A member.
    (
        @fields $head:tt [$($rows:tt)*] [$($members:tt)*]
        $(#[doc = $doc:literal])+ $field:literal: $shape:expr $(; $($word:ident($($argument:expr)?))+)?
            => $(#[serde($($serde:tt)+)])? $member:ident: $type:ty, $($rest:tt)*
    ) => {
        $crate::kinds::shape::record!(
            @fields $head
            [$($rows)* $crate::kinds::shape::Field::new($field, &[$($doc),+], $shape)$($(.$word($($argument)?))+)?,]
            [$($members)* $(#[doc = $doc])+ #[serde(rename = $field $(, $($serde)+)?)] pub $member: $type,]
            $($rest)*
        );
    };
    // A field that is only described and checked.
    (
        @fields $head:tt [$($rows:tt)*] $members:tt
        $(#[doc = $doc:literal])+ $field:literal: $shape:expr $(; $($word:ident($($argument:expr)?))+)?, $($rest:tt)*
    ) => {
        $crate::kinds::shape::record!(
            @fields $head
            [$($rows)* $crate::kinds::shape::Field::new($field, &[$($doc),+], $shape)$($(.$word($($argument)?))+)?,]
            $members
            $($rest)*
        );
    };
    (@fields { [$($doc:literal),+] $static:ident $name:literal $exclusive:tt } [$($rows:tt)*] []) => {
        $(#[doc = $doc])+
        pub static $static: $crate::kinds::shape::Record =
            $crate::kinds::shape::Record { name: $name, doc: &[$($doc),+], fields: &[$($rows)*], exclusive: &$exclusive };
    };
    (@fields { [$($doc:literal),+] $static:ident $name:literal $exclusive:tt $type:ident [$($derive:ident),*] } $rows:tt [$($members:tt)*]) => {
        $crate::kinds::shape::record!(@fields { [$($doc),+] $static $name $exclusive } $rows []);
        $(#[doc = $doc])+
        #[derive(Debug, Clone, PartialEq, Eq, ::serde::Serialize, ::serde::Deserialize $(, $derive)*)]
        #[serde(deny_unknown_fields)]
        pub struct $type { $($members)* }
    };
}
pub(crate) use record;

/// A field's shape that holds the record `$record`.
macro_rules! record_of {
    ($record:path) => {
        $crate::kinds::shape::Shape::Record(&$record)
    };
}
pub(crate) use record_of;

/// Whether `value` is what an absent member means.
pub(crate) fn is_empty<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
