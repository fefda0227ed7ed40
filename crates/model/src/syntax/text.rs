//! Decodes text files: UTF-8, or UTF-16 with a byte-order mark. Never opens a file.

use std::{borrow::Cow, io};

use encoding_rs::UTF_8;
use thiserror::Error;

use crate::{
    Code,
    problem::{Problem, Span},
};

/// What to do about a character that [`false_space`] finds.
pub(crate) const FALSE_SPACE_HELP: &str = "replace it by an ordinary space; text that was copied from a web page has such characters";

/// A character of the line or key `text` that looks like a space and is none, where YAML needs one: before the first word or behind a colon. Returns after how many
/// characters it stands, and what it is called.
pub(crate) fn false_space(text: &str) -> Option<(usize, String)> {
    let mut before = None;
    for (at, sign) in text.chars().enumerate() {
        let name = match sign {
            '\u{a0}' | '\u{202f}' => "a no-break space",
            '\u{200b}' | '\u{2060}' | '\u{feff}' => "an invisible character",
            '\u{2000}'..='\u{200a}' | '\u{3000}' => "a space of another width",
            ' ' => continue,
            '-' if before.is_none() => continue,
            _ => {
                before = Some(sign);
                continue;
            }
        };
        if before.is_none_or(|before| before == ':') {
            return Some((at, format!("{name} (U+{:04X})", u32::from(sign))));
        }
    }
    None
}

/// Why bytes cannot be read as text. The message does not quote the file, which may hold secrets.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// Another encoding, or a damaged character.
    #[error("line {line} is not valid {encoding}")]
    Malformed {
        /// UTF-8, unless a byte-order mark names another encoding.
        encoding: &'static str,
        /// The line of the first invalid character.
        line: u32,
        /// Its column, in characters.
        column: u32,
    },
    /// Text contains no NUL character.
    #[error("it contains NUL characters, so it is binary, UTF-32, or UTF-16 without a byte-order mark")]
    Nul,
    /// A component or a module.
    #[error("it is WebAssembly, not text")]
    WebAssembly,
}

/// The text in `bytes`, without a byte-order mark.
///
/// # Errors
/// The bytes are binary, damaged, or in another encoding.
pub fn decode(bytes: impl AsRef<[u8]>) -> Result<String, DecodeError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes.as_ref());
    if text.contains('\0') {
        return Err(if text.starts_with("\0asm") { DecodeError::WebAssembly } else { DecodeError::Nul });
    }
    if is_malformed {
        let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        let number = |before: usize| u32::try_from(before + 1).unwrap_or(u32::MAX);
        let column = number(valid.chars().rev().take_while(|character| *character != '\n').count());
        return Err(DecodeError::Malformed { encoding: encoding.name(), line: number(valid.matches('\n').count()), column });
    }
    Ok(text.into_owned())
}

/// Like [`decode`], but replaces invalid characters. For searching the files of other tools, whose encoding Shoal does not prescribe.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

impl DecodeError {
    /// What to do about it; `file` is what the user calls it.
    pub fn help(&self, file: &str) -> String {
        match self {
            Self::Malformed { .. } => format!("save it as UTF-8, in an editor or by   iconv -f ITS_ENCODING -t UTF-8 {file}"),
            Self::Nul => "name a text file that is saved as UTF-8".to_owned(),
            Self::WebAssembly => format!("`shoal run {file}` runs a component; a manifest names it under `source`"),
        }
    }

    /// The problem of the manifest `file` that cannot be read.
    pub fn problem(&self, file: &str) -> Problem {
        let span = match *self {
            Self::Malformed { line, column, .. } => Some(Span { file: file.to_owned(), line, column, width: 1 }),
            Self::WebAssembly | Self::Nul => None,
        };
        Problem::new(Code::E0207, format!("cannot read {file}: {self}")).help(self.help(file)).span(span)
    }
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "town: Köln\nprice: 5 €\n";

    fn utf16_of(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn decodes_utf8_and_utf16() {
        let marked = |text: &str| format!("\u{feff}{text}");
        for (name, bytes) in [
            ("UTF-8", TEXT.as_bytes().to_vec()),
            ("UTF-8 of Notepad", marked(TEXT).into_bytes()),
            ("UTF-16 of PowerShell", utf16_of(&marked(TEXT), u16::to_le_bytes)),
            ("UTF-16, big-endian", utf16_of(&marked(TEXT), u16::to_be_bytes)),
        ] {
            assert_eq!(decode_lossy(&bytes), TEXT, "{name}");
            assert_eq!(decode(bytes).as_deref(), Ok(TEXT), "{name}");
        }
        for text in ["", "a", "\u{feff}", "a\u{fffd}"] {
            assert_eq!(decode(text).as_deref(), Ok(text.trim_start_matches('\u{feff}')), "{text:?}");
        }
    }

    #[test]
    fn detects_non_ascii_spaces() {
        let check = |text: &str, expected: Option<usize>| assert_eq!(false_space(text).map(|(at, _)| at), expected, "{text:?}");
        check("kind:\u{a0}App", Some(5));
        check("  \u{a0}kind: App", Some(2));
        check("- \u{a0}host: a", Some(2));
        check("\u{feff}kind", Some(0));
        check("title: 10\u{a0}km", None);
        check("kind: App", None);
    }

    #[test]
    fn names_the_cause_for_other_encodings() {
        let check = |bytes: &[u8], expected: &str| {
            let message = decode(bytes).expect_err("no text").to_string();
            assert!(message.contains(expected), "{bytes:?}: {message}");
        };
        check(b"a: b\ntown: K\xf6ln\n", "line 2 is not valid UTF-8");
        check(b"price: 5 \x80\n", "line 1 is not valid UTF-8");
        check(b"\xff\xfea", "line 1 is not valid UTF-16LE");
        check(b"\xff\xfe\0\0a\0\0\0", "UTF-32");
        check(&utf16_of(TEXT, u16::to_le_bytes), "UTF-16 without a byte-order mark");
        check(&utf16_of("a: b", u16::to_be_bytes), "UTF-16 without a byte-order mark");
        check(b"\0asm\x0d\0\x01\0", "it is WebAssembly, not text");
        check(b"\x7fELF\x02\0\0\xff", "binary");
        let problem = decode(b"a: b\ntown: K\xf6ln\n").expect_err("no text").problem("app.yaml");
        assert_eq!(problem.span.as_ref().map(|span| (span.line, span.column)), Some((2, 8)));
        assert!(problem.help.contains("-t UTF-8 app.yaml"), "{problem}");
    }
}
