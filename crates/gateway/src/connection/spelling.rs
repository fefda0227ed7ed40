//! Records how an HTTP/1 client spells its header names, because some servers behind an upstream compare them by case. hyper can do
//! that too, but only with allocations for every header of every app, and not across a hop. Pure.

use http::HeaderName;

/// On a request to an upstream: the names that the client did not write in `Title-Case`, separated by commas.
pub const SPELLING_HEADER: HeaderName = HeaderName::from_static("x-shoal-spelling");

/// Further names are sent in title case, so that the list cannot push a request over the size limit of a hop.
const BYTES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Spelling {
    names: Vec<u8>,
    has_uppercase: bool,
}

impl Spelling {
    pub(crate) fn add(&mut self, name: &[u8]) {
        self.has_uppercase = self.has_uppercase || name.iter().any(u8::is_ascii_uppercase);
        if is_title_case(name) || self.names.len() + name.len() >= BYTES_MAX {
            return;
        }
        if self.names.is_empty() {
            self.names.reserve(BYTES_MAX / 8);
        } else {
            self.names.push(b',');
        }
        self.names.extend_from_slice(name);
    }

    /// The value of [`SPELLING_HEADER`]. If all names are lowercase, a library or a proxy has already discarded the spelling.
    pub(crate) fn names(&self) -> Option<&[u8]> {
        (self.has_uppercase && !self.names.is_empty()).then_some(&self.names)
    }
}

fn is_title_case(name: &[u8]) -> bool {
    let mut starts_word = true;
    name.iter().all(|byte| {
        let is_other_case = if starts_word { byte.is_ascii_lowercase() } else { byte.is_ascii_uppercase() };
        starts_word = *byte == b'-';
        !is_other_case
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_the_names_that_title_case_would_change() {
        let long = format!("Host {} DNT", "x".repeat(BYTES_MAX));
        for (names, expected) in [
            ("Host User-Agent X-B3-Id", None),
            ("host user-agent", None),
            ("Host SOAPAction apikey X-API-Key", Some("SOAPAction,apikey,X-API-Key")),
            (long.as_str(), Some("DNT")),
        ] {
            let mut spelling = Spelling::default();
            names.split(' ').for_each(|name| spelling.add(name.as_bytes()));
            assert_eq!(spelling.names(), expected.map(str::as_bytes), "{names}");
        }
    }
}
