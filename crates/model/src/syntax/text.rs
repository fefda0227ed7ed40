//! Text files as people save them: UTF-8 and UTF-16, with a byte-order mark or without. Owns how bytes become text, and how a file in another encoding is
//! described; must never open a file.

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

/// Why bytes cannot be read as text. None of it quotes the file, which may hold secrets.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// Another encoding.
    #[error("it is saved as {encoding}, not as UTF-8: see line {line}")]
    Encoding {
        /// As editors and `iconv` call it.
        encoding: &'static str,
        /// The line of the first character that is not UTF-8.
        line: u32,
        /// Its column, in characters.
        column: u32,
    },
    /// A character of UTF-8 that is broken off.
    #[error("it is UTF-8 with a damaged character in line {line}")]
    Damaged {
        /// Where.
        line: u32,
        /// Its column, in characters.
        column: u32,
    },
    /// A component or a module.
    #[error("it is WebAssembly, not text")]
    WebAssembly,
    /// Anything else.
    #[error("it is not text")]
    Binary,
}

/// The text in `bytes`, without a byte-order mark.
///
/// # Errors
/// What the bytes seem to be instead.
pub fn decode(bytes: Vec<u8>) -> Result<String, DecodeError> {
    match *bytes.as_slice() {
        [0, b'a', b's', b'm', ..] => return Err(DecodeError::WebAssembly),
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(DecodeError::Encoding { encoding: "UTF-32", line: 1, column: 1 }),
        [0xff, 0xfe, ..] => return utf16(&bytes[2..], u16::from_le_bytes).ok_or(DecodeError::Binary),
        [0xfe, 0xff, ..] => return utf16(&bytes[2..], u16::from_be_bytes).ok_or(DecodeError::Binary),
        _ => {}
    }
    // Without a mark the zero bytes of ASCII characters show the order.
    let unmarked = match *bytes.as_slice() {
        [first, 0, ..] if first != 0 => utf16(&bytes, u16::from_le_bytes),
        [0, second, ..] if second != 0 => utf16(&bytes, u16::from_be_bytes),
        _ => None,
    };
    if let Some(text) = unmarked.filter(|text| !text.contains('\0')) {
        return Ok(text);
    }
    match String::from_utf8(bytes) {
        Ok(text) => Ok(text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text)),
        Err(error) => {
            let valid = error.utf8_error().valid_up_to();
            Err(foreign(error.as_bytes(), valid))
        }
    }
}

fn utf16(bytes: &[u8], order: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return None };
    let units: Vec<u16> = pairs.iter().map(|pair| order(*pair)).collect();
    String::from_utf16(&units).ok()
}

/// What `bytes` are, of which the first `valid` are UTF-8.
fn foreign(bytes: &[u8], valid: usize) -> DecodeError {
    if bytes.contains(&0) {
        return DecodeError::Binary;
    }
    let before = String::from_utf8_lossy(&bytes[..valid]);
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let line = count(before.matches('\n').count() + 1);
    let column = count(before.rsplit('\n').next().unwrap_or_default().chars().count() + 1);
    if !before.is_ascii() {
        return DecodeError::Damaged { line, column };
    }
    // Latin-1 has control characters where Windows has quotes, dashes and the euro.
    let is_windows = bytes.iter().any(|byte| (0x80..0xa0).contains(byte));
    DecodeError::Encoding { encoding: if is_windows { "Windows-1252" } else { "Latin-1" }, line, column }
}

impl DecodeError {
    /// What to do about it; `file` is what the user calls it.
    pub fn help(&self, file: &str) -> String {
        match self {
            Self::Encoding { encoding, .. } => {
                let name = if *encoding == "Latin-1" { "ISO-8859-1" } else { encoding };
                format!("save it as UTF-8, in an editor or by   iconv -f {name} -t UTF-8 {file}")
            }
            Self::Damaged { .. } => "retype the character and save the file as UTF-8".to_owned(),
            Self::WebAssembly => format!("`shoal run {file}` runs a component; a manifest names it under `source`"),
            Self::Binary => "name a text file".to_owned(),
        }
    }

    /// The problem of the manifest `file` that cannot be read.
    pub fn problem(&self, file: &str) -> Problem {
        let span = match *self {
            Self::Encoding { line, column, .. } | Self::Damaged { line, column } => {
                Some(Span { file: file.to_owned(), line, column, width: 1 })
            }
            Self::WebAssembly | Self::Binary => None,
        };
        Problem::new(Code::E0207, format!("cannot read {file}: {self}")).help(self.help(file)).span(span)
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
            ("UTF-16 without a mark", utf16_of(TEXT, u16::to_le_bytes)),
            ("UTF-16 without a mark, big-endian", utf16_of(TEXT, u16::to_be_bytes)),
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok(TEXT), "{name}");
        }
        for text in ["", "a", "\u{feff}", "ab\0c"] {
            assert_eq!(decode(text.into()).as_deref(), Ok(text.trim_start_matches('\u{feff}')), "{text:?}");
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
    fn reports_unknown_encoding_with_line() {
        let check = |bytes: &[u8], expected: &str| {
            assert_eq!(decode(bytes.to_vec()).expect_err("no text").to_string(), expected, "{bytes:?}");
        };
        check(b"a: b\ntown: K\xf6ln\n", "it is saved as Latin-1, not as UTF-8: see line 2");
        check(b"price: 5 \x80\n", "it is saved as Windows-1252, not as UTF-8: see line 1");
        check("Kö\n".bytes().chain(*b"\xc3\n").collect::<Vec<_>>().as_slice(), "it is UTF-8 with a damaged character in line 2");
        check(b"\xff\xfe\0\0a\0\0\0", "it is saved as UTF-32, not as UTF-8: see line 1");
        check(b"\0asm\x0d\0\x01\0", "it is WebAssembly, not text");
        check(b"\x7fELF\x02\0\0\xff", "it is not text");
        check(b"\xff\xfea", "it is not text");
        let problem = decode(b"a: b\ntown: K\xf6ln\n".to_vec()).expect_err("no text").problem("app.yaml");
        assert_eq!(problem.span.as_ref().map(|span| (span.line, span.column)), Some((2, 8)));
        assert!(problem.help.contains("iconv -f ISO-8859-1 -t UTF-8 app.yaml"), "{problem}");
    }
}
