//! Removes the values of Secrets from text that Shoal quotes from a guest or a library. See docs/design/guest-access.md.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use percent_encoding::{percent_decode, percent_decode_str};
use serde_json::Value;

/// A shorter value, such as `1`, would also match ordinary text.
const PATTERN_BYTES_MIN: usize = 4;

/// A value is cut into fragments of this length, which are also recognized alone. Shorter fragments would match ordinary words, such as `password` in `password123`.
const FRAGMENT_BYTES: usize = 12;

/// Fragments are indexed for this much of a value: enough for a private key, and little of a certificate bundle.
const FRAGMENTED_BYTES_MAX: usize = 4 << 10;

/// A field of a structured value is a credential if its name contains one of these words.
const CREDENTIAL_WORDS: [&str; 8] = ["pass", "pwd", "secret", "token", "key", "sig", "auth", "credential"];

/// A segment of a URL's path is a token from this length on. A segment with only lower-case letters needs twice the length.
const PATH_TOKEN_BYTES_MIN: usize = 8;

/// Replaces secret values, and the credentials inside them, with `***`. The default replaces nothing.
#[derive(Clone, Default)]
pub struct Redactor {
    /// The patterns are indexed by their first bytes, because a certificate bundle has thousands of lines.
    patterns: BTreeMap<Vec<u8>, BTreeSet<String>>,
    /// They are wholly secret and do not overlap. Otherwise, somebody who can have text quoted could confirm a guess byte by byte.
    fragments: BTreeSet<[u8; FRAGMENT_BYTES]>,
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

    /// Call this before `text` is shortened or otherwise changed, because a short fragment of a value is not recognized.
    pub fn redact(&self, text: &str) -> String {
        let mut found: Vec<(usize, usize)> = self.find(text.as_bytes()).collect();
        // Encoders differ in the characters that they escape, and only a form has `+` for a space.
        for (_, plus) in [('%', b'+'), ('+', b' ')].into_iter().filter(|(mark, _)| text.contains(*mark)) {
            let (bytes, offsets) = decoded(text.as_bytes(), plus);
            found.extend(self.find(&bytes).map(|(start, end)| (offsets[start], offsets[end])));
        }
        found.sort_unstable();
        let mut redacted = String::with_capacity(text.len());
        let mut done = 0;
        for (start, end) in found {
            // A fragment may begin or end inside a character.
            let (start, end) = (text.floor_char_boundary(start), text.ceil_char_boundary(end));
            if start > done || redacted.is_empty() {
                redacted.extend([&text[done..start], "***"]);
            }
            done = done.max(end);
        }
        redacted + &text[done..]
    }

    /// The start and the end of the longest pattern at each position, and of each fragment.
    fn find(&self, text: &[u8]) -> impl Iterator<Item = (usize, usize)> {
        let patterns = text.windows(PATTERN_BYTES_MIN).enumerate().filter_map(move |(at, prefix)| {
            let matches = self.patterns.get(prefix)?.iter().filter(|pattern| text[at..].starts_with(pattern.as_bytes()));
            Some((at, at + matches.map(String::len).max()?))
        });
        let fragments = text.windows(FRAGMENT_BYTES).enumerate().filter(move |(_, fragment)| self.fragments.contains(*fragment));
        patterns.chain(fragments.map(|(at, _)| (at, at + FRAGMENT_BYTES)))
    }

    fn add_value(&mut self, value: &str) {
        for line in value.lines() {
            self.add_spellings(line.trim());
            self.add_credentials(line);
            if line.contains(',') && line.split(',').all(is_list_item) {
                line.split(',').for_each(|item| self.add_spellings(item.trim()));
            }
        }
        value[..value.floor_char_boundary(FRAGMENTED_BYTES_MAX)].lines().for_each(|line| self.add_fragments(line.trim()));
    }

    /// Only the credentials of a structured line are secret, and all of any other line.
    fn add_fragments(&mut self, line: &str) {
        let credentials: BTreeSet<&str> = credentials(line).filter(|credential| credential.len() >= PATTERN_BYTES_MIN).collect();
        let is_structured = !credentials.is_empty() || ["://", "\":", ": "].iter().any(|mark| line.contains(mark));
        for secret in credentials.into_iter().chain((!is_structured).then_some(line)) {
            self.fragments.extend(secret.as_bytes().as_chunks::<FRAGMENT_BYTES>().0);
        }
    }

    fn add_credentials(&mut self, line: &str) {
        for credential in credentials(line) {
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

    /// Adds `text` as it appears plainly, in a host name, in a string literal and in Base64.
    fn add_spellings(&mut self, text: &str) {
        if text.len() < PATTERN_BYTES_MIN {
            return;
        }
        let literal = format!("{text:?}");
        for pattern in [
            text.to_owned(),
            text.to_ascii_lowercase(),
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

/// Decodes percent escapes, and reads `+` as `plus`. Also returns the offset in `text` of each byte and of the end.
fn decoded(text: &[u8], plus: u8) -> (Vec<u8>, Vec<usize>) {
    let (mut bytes, mut offsets, mut at) = (Vec::new(), vec![0], 0);
    while let Some(&byte) = text.get(at) {
        let escape = text.get(at..at + 3).filter(|escape| byte == b'%' && escape[1..].iter().all(u8::is_ascii_hexdigit));
        bytes.push(escape.and_then(|escape| percent_decode(escape).next()).unwrap_or(if byte == b'+' { plus } else { byte }));
        at += escape.map_or(1, <[u8]>::len);
        offsets.push(at);
    }
    (bytes, offsets)
}

/// Whether `text` between commas is a value of its own, and not a part of a URL, a connection string or JSON.
fn is_list_item(text: &str) -> bool {
    !text.contains("://") && !text.trim().trim_end_matches('=').contains(['=', '"'])
}

fn credentials(line: &str) -> impl Iterator<Item = &str> {
    let token = line.strip_prefix("Bearer ").or_else(|| line.strip_prefix("Basic "));
    url_passwords(line).chain(path_tokens(line)).chain(named_credentials(line)).chain(token)
}

/// Finds the tokens in the path of an HTTP URL, such as the URL of a webhook.
fn path_tokens(line: &str) -> impl Iterator<Item = &str> {
    let urls = line.split("https://").skip(1).chain(line.split("http://").skip(1));
    let segments = urls.filter_map(|url| url.split(['?', '#', ' ', ',', '"', '\'']).next()).flat_map(|url| url.split('/').skip(1));
    segments.filter(|segment| {
        let is_word = segment.bytes().all(|byte| byte.is_ascii_lowercase());
        segment.len() >= if is_word { 2 * PATH_TOKEN_BYTES_MIN } else { PATH_TOKEN_BYTES_MIN }
    })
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
    values.flat_map(|value| value.split(',').take(1).chain(value.split(',').skip(1).take_while(|item| is_list_item(item))).chain([value]))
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
            (&["pg://shop:a^b!#€@db"], "a%5Eb!%23€, a^b%21#%e2%82%ac, 5%20%", "***, ***, 5%20%"),
            (&["a b+c", "50%25"], "a+b%2Bc, a%20b+c, 50%25, 50%2525", "***, ***, ***, ***"),
            (&["https://hooks.test/services/T0/Abcdefg1?a=b"], "hooks.test: /services/T0/Abcdefg1", "hooks.test: /services/T0/***"),
            (&["abcd, efgh==", "keys=ijkl,mnop", "main,password=qrst"], "abcd efgh== mnop main", "*** *** *** main"),
            (&["abcde", "cdefg", "€€"], "€abcdefg €€", "€*** ***"),
        ] {
            assert_eq!(Redactor::new(values.iter().copied()).redact(text), expected, "{values:?}");
        }
    }

    #[test]
    fn removes_long_fragments_but_no_words_and_no_hosts() {
        let key = "sk_live_4eC39HqLyjWDarjtT1zdp7dc";
        let url = "postgres://shop:Tr0ub4dor-and-3@db.example.com/orders";
        let json = format!(r#"{{"endpoint":"api.example.com","key":"{key}"}}"#);
        for (value, text, expected) in [
            (key, "invalid key 'sk_live_4eC39HqLyjWDarjtT1...'", "invalid key '***T1...'"),
            (key, "keys start with sk_live_", "keys start with sk_live_"),
            (url, "cannot parse postgres://shop:Tr0ub4dor-and…", "cannot parse postgres://shop:***d…"),
            (url, "postgres://shop@db.example.com/orders is down", "postgres://shop@db.example.com/orders is down"),
            (&json, "api.example.com refuses sk_live_4eC39", "api.example.com refuses ***9"),
            ("correct horse battery staple", "?q=correct+horse%20bat", "?q=***e%20bat"),
            ("password123", "password authentication failed", "password authentication failed"),
            // Neither public text nor a known fragment confirms a guess of the next character.
            (url, "res://shop:T or res://shop:U", "res://shop:T or res://shop:U"),
            (key, "k_live_4eC39 or k_live_4eC38", "k_live_4eC39 or k_live_4eC38"),
        ] {
            assert_eq!(Redactor::new([value]).redact(text), expected, "{value}");
        }
    }

    proptest! {
        #[test]
        fn no_value_remains(value in "(key|://|[a€:=@%'\" ;]){0,12}", around in "[a€ %+]{0,4}") {
            let value = format!("ab{value}cd");
            let redacted = Redactor::new([value.as_str()]).redact(&format!("{around}{value}{around}"));
            assert!(!redacted.contains("ab") && !redacted.contains("cd"), "{redacted}");
        }
    }
}
