//! Removes the values of Secrets from text that Shoal quotes from a guest or a library. See docs/design/guest-access.md.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value;

/// A shorter value, such as `1`, would also match ordinary text.
const PATTERN_BYTES_MIN: usize = 4;

/// A field of a structured value is a credential if its name contains one of these words.
const CREDENTIAL_WORDS: [&str; 8] = ["pass", "pwd", "secret", "token", "key", "sig", "auth", "credential"];

/// All but the unreserved characters of RFC 3986.
const URL_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Replaces secret values, and the credentials inside them, with `***`. The default replaces nothing.
#[derive(Clone, Default)]
pub struct Redactor {
    /// The patterns are indexed by their first bytes, because a certificate bundle has thousands of lines.
    patterns: BTreeMap<Vec<u8>, BTreeSet<String>>,
}

impl Redactor {
    /// Creates a redactor for these values of Secrets.
    pub fn new<'a>(values: impl IntoIterator<Item = &'a str>) -> Self {
        let mut redactor = Self::default();
        for value in values {
            redactor.add_value(value);
            if let Ok(document) = serde_json::from_str(value) {
                redactor.add_json(&document, false);
            }
        }
        redactor
    }

    /// Call this before `text` is shortened or otherwise changed, because a fragment of a value is not recognized.
    pub fn redact(&self, text: &str) -> String {
        let mut redacted = String::with_capacity(text.len());
        let mut done = 0;
        for (at, prefix) in text.as_bytes().windows(PATTERN_BYTES_MIN).enumerate() {
            let matches = self.patterns.get(prefix).into_iter().flatten().filter(|pattern| text[at..].starts_with(*pattern));
            let Some(length) = matches.map(String::len).max() else { continue };
            if at >= done {
                redacted.extend([&text[done..at], "***"]);
            }
            done = done.max(at + length);
        }
        redacted + &text[done..]
    }

    fn add_value(&mut self, value: &str) {
        for line in value.lines() {
            self.add_spellings(line.trim());
            self.add_credentials(line);
        }
    }

    fn add_credentials(&mut self, line: &str) {
        let token = line.strip_prefix("Bearer ").or_else(|| line.strip_prefix("Basic "));
        for credential in url_passwords(line).chain(named_credentials(line)).chain(token) {
            self.add_spellings(credential);
            self.add_spellings(&percent_decode_str(credential).decode_utf8_lossy());
        }
    }

    fn add_json(&mut self, value: &Value, is_credential: bool) {
        match value {
            Value::String(text) if is_credential => self.add_value(text),
            Value::String(text) => self.add_credentials(text),
            Value::Array(items) => items.iter().for_each(|item| self.add_json(item, is_credential)),
            Value::Object(fields) => fields.iter().for_each(|(name, field)| self.add_json(field, is_credential || names_credential(name))),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// Adds `text` as it appears plainly, in a host name, in a URL, in a string literal and in Base64.
    fn add_spellings(&mut self, text: &str) {
        if text.len() < PATTERN_BYTES_MIN {
            return;
        }
        let literal = format!("{text:?}");
        for pattern in [
            text.to_owned(),
            text.to_ascii_lowercase(),
            utf8_percent_encode(text, URL_ESCAPED).to_string(),
            literal[1..literal.len() - 1].to_owned(),
            data_encoding::BASE64_NOPAD.encode(text.as_bytes()),
        ] {
            self.patterns.entry(pattern.as_bytes()[..PATTERN_BYTES_MIN].to_vec()).or_default().insert(pattern);
        }
    }
}

impl fmt::Debug for Redactor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Redactor(…)")
    }
}

/// Finds the password in `[SCHEME://]USER:PASSWORD@HOST`, and the token in `SCHEME://TOKEN@HOST`.
fn url_passwords(line: &str) -> impl Iterator<Item = &str> {
    let passwords = line.split("://").enumerate().flat_map(|(index, rest)| {
        // Both the password and the query may contain another `@`.
        let logins = [rest.split_once('@'), rest.rsplit_once('@')].into_iter().flatten();
        logins.filter_map(move |(login, _)| login.split_once(':').map(|(_, password)| password).or((index > 0).then_some(login)))
    });
    // A parser stops at an unescaped delimiter in a password, and reports the text before it as an invalid port.
    passwords.flat_map(|password| password.split(['/', '?', '#', '@']).chain([password]))
}

/// Finds the credentials among the `NAME=VALUE` and `NAME: VALUE` pairs of a query, a connection string or a configuration file.
fn named_credentials(line: &str) -> impl Iterator<Item = &str> {
    let mut done = 0;
    let values = line.match_indices(['=', ':']).filter_map(move |(at, _)| {
        let name = line.get(done..at)?.trim_end().rsplit([' ', '&', ';', '?', ',', '/', '@', '=', ':']).next()?;
        let rest = names_credential(name).then(|| line[at + 1..].trim_start())?;
        let value = match rest.chars().next()? {
            quote @ ('"' | '\'') => rest[1..].split(quote).next()?,
            _ => rest.split([' ', '&', ';']).next()?,
        };
        done = at + 1 + value.len();
        Some(value)
    });
    values.flat_map(|value| value.split(',').take(1).chain([value]))
}

fn names_credential(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    CREDENTIAL_WORDS.iter().any(|word| name.contains(word))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn removes_values_and_their_credentials_and_nothing_else() {
        for (values, text, expected) in [
            (&["1", ""][..], "1 error", "1 error"),
            (&["pg://shop:word@db\n"], "invalid URL pg://shop:word@db", "invalid URL ***"),
            (&["pg://shop:word@host/app"], "shop cannot reach host with word", "shop cannot reach host with ***"),
            (&["pg://shop:a%40b%2Fc@db"], "a@b/c or a%40b%2Fc", "*** or ***"),
            (&["pg://shop:first#second@db"], "invalid port 'first'", "invalid port '***'"),
            (&["shop:word@tcp(db)/app", "https://ticket@host/1"], "word, ticket", "***, ***"),
            (&["https://host/?api_key=abcd&mode=fast"], "abcd is not fast", "*** is not fast"),
            (&["host=main password='a b c' user=shop", "Server=main;Pwd=efgh;"], "a b c, efgh, main", "***, ***, main"),
            (&["user: shop\npassword: abcd", "Bearer efgh"], "shop abcd efgh", "shop *** ***"),
            (&[r#"{"user":"shop","private_key":"line1\nline2"}"#], "shop line2", "shop ***"),
            (&["A \"b\""], r#"a "b", A%20%22b%22, A \"b\", QSAiYiI="#, "***, ***, ***, ***="),
            (&["abcde", "cdefg", "€€"], "€abcdefg €€", "€*** ***"),
        ] {
            assert_eq!(Redactor::new(values.iter().copied()).redact(text), expected, "{values:?}");
        }
    }

    proptest! {
        #[test]
        fn no_value_remains(value in "(key|://|[a€:=@%'\" ;]){0,12}", around in "[a€ ]{0,4}") {
            let value = format!("ab{value}cd");
            let redacted = Redactor::new([value.as_str()]).redact(&format!("{around}{value}{around}"));
            assert!(!redacted.contains("ab") && !redacted.contains("cd"), "{redacted}");
        }
    }
}
