//! Logs of commands with what a released version answered, and the proof that they contain every command.

use std::{collections::BTreeSet, fmt::Write as _, fs, path::Path};

/// One line of a log: the command in hexadecimal, then its result.
pub struct Line<'a> {
    pub number: usize,
    pub command: Vec<u8>,
    pub result: &'a str,
}

/// The variants of some enums, and those of them that were seen.
#[derive(Default)]
pub struct Coverage {
    all: BTreeSet<&'static str>,
    seen: BTreeSet<&'static str>,
}

/// Counts the variant of a value in a [`Coverage`]. It is an exhaustive `match`: a new variant does not compile until it is listed.
#[macro_export]
macro_rules! cover {
    ($coverage:expr, $value:expr, $type:ident: $($variant:ident)+) => {
        $coverage.add(
            match $value { $($type::$variant { .. } => concat!(stringify!($type), "::", stringify!($variant))),+ },
            &[$(concat!(stringify!($type), "::", stringify!($variant))),+],
        )
    };
}

impl Coverage {
    pub fn add(&mut self, seen: &'static str, all: &[&'static str]) {
        self.seen.insert(seen);
        self.all.extend(all);
    }

    /// In alphabetical order.
    pub fn missing(&self) -> Vec<&'static str> {
        assert!(!self.all.is_empty(), "nothing was counted");
        self.all.difference(&self.seen).copied().collect()
    }
}

pub fn lines(log: &str) -> impl Iterator<Item = Line<'_>> {
    (1..).zip(log.lines()).map(|(number, line)| {
        let (command, result) = line.split_once(' ').unwrap_or((line, ""));
        let byte = |at| u8::from_str_radix(&command[at..at + 2], 16).expect("hexadecimal");
        Line { number, command: (0..command.len()).step_by(2).map(byte).collect(), result }
    })
}

pub fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        write!(text, "{byte:02x}").expect("a string takes all text");
    }
    text
}

/// Saves `log` in `directory` under the name in `RECORD_LOG`, if that is set. Never replaces a file.
pub fn save_on_request(directory: &str, log: &str) {
    let Some(name) = std::env::var_os("RECORD_LOG") else { return };
    let path = Path::new(directory).join(name);
    assert!(!path.exists(), "{} is recorded already", path.display());
    fs::write(path, log).expect("the directory exists");
}
