//! Sources in a registry or on a web server: `oci://…` and `https://…`. Only the CLI fetches them; a server sees their digests.

use std::{fmt, net::IpAddr, str::FromStr};

use crate::id::Digest;

/// With the name of a component, the annotation that records where its bytes came from.
pub const ORIGIN_ANNOTATION: &str = "shoal.dev/source.";

/// With the name of a part, the annotation that has its [`Remote::followed`]. `shoal rollout refresh` updates only such parts.
pub const FOLLOWS_ANNOTATION: &str = "shoal.dev/follows.";

/// Where the bytes of a component are fetched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remote {
    /// In an OCI registry.
    Oci(Reference),
    /// A file on a web server.
    Web {
        /// Without the digest.
        url: String,
        /// What the file must have.
        digest: Option<Digest>,
    },
}

/// `oci://HOST/REPOSITORY[:TAG][@DIGEST][#COMPONENT]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// With its port.
    pub host: String,
    /// `shop/web`.
    pub repository: String,
    /// Without tag and digest it is `latest`.
    pub tag: Option<String>,
    /// Of the manifest; it goes before the tag.
    pub digest: Option<Digest>,
    /// One component of a Spin app.
    pub component: Option<String>,
}

/// What is wrong and, after a colon, what to write. Never quotes the text, which may hold a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRemote(&'static str);

/// Whether `text` is meant as a [`Remote`].
pub fn is_remote(text: &str) -> bool {
    text.split_once("://").is_some_and(|(scheme, _)| ["oci", "https", "http"].iter().any(|known| scheme.eq_ignore_ascii_case(known)))
}

/// Whether `authority`, a host with or without a port, is this machine.
pub fn is_loopback(authority: &str) -> bool {
    let host = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(authority, |(host, _)| host);
    host.eq_ignore_ascii_case("localhost") || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// The value of a [`FOLLOWS_ANNOTATION`]. It holds only while the part has the `artifact`, so a digest written by hand ends it.
pub fn follows(followed: &str, artifact: Digest) -> String {
    format!("{followed} to {artifact}")
}

impl Remote {
    /// The tag or URL in one spelling. `None` if a digest pins it, and for a URL with a query, which is never stored.
    pub fn followed(&self) -> Option<String> {
        let (Self::Oci(Reference { digest, .. }) | Self::Web { digest, .. }) = self;
        let has_query = matches!(self, Self::Web { url, .. } if url.contains('?'));
        (digest.is_none() && !has_query).then(|| self.without_digest())
    }

    /// As [`Self::followed`], whether it is pinned or not.
    pub fn without_digest(&self) -> String {
        let unpinned = match self.clone() {
            Self::Oci(reference) => {
                Self::Oci(Reference { tag: reference.tag.or_else(|| Some("latest".to_owned())), digest: None, ..reference })
            }
            Self::Web { url, .. } => Self::Web { url, digest: None },
        };
        unpinned.to_string()
    }
}

impl FromStr for Remote {
    type Err = InvalidRemote;

    fn from_str(text: &str) -> Result<Self, InvalidRemote> {
        let (scheme, rest) = text.split_once("://").filter(|_| is_remote(text)).ok_or(InvalidRemote(NO_REFERENCE))?;
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        if authority.contains('@') {
            return Err(InvalidRemote(
                "the address contains credentials: remove them, and log in to a registry with `docker login` or `oras login`",
            ));
        }
        let is_host = !authority.is_empty() && authority.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
        if !is_host || text.contains(|sign: char| sign.is_whitespace() || sign.is_control()) {
            return Err(InvalidRemote("the address has no host, or has a space: write oci://HOST/REPOSITORY:TAG or https://HOST/FILE"));
        }
        match scheme.to_ascii_lowercase().as_str() {
            "oci" => Reference::parse(authority, &rest[authority.len()..]).map(Self::Oci),
            "http" if !is_loopback(authority) => Err(InvalidRemote("a download over http:// can be modified in transit: use https://")),
            _ => split_digest(text).map(|(url, digest)| Self::Web { url: url.to_owned(), digest }),
        }
    }
}

const NO_REFERENCE: &str = "this is not a valid OCI reference: write oci://HOST/REPOSITORY:TAG, with the repository in lower case";

fn split_digest(text: &str) -> Result<(&str, Option<Digest>), InvalidRemote> {
    let Some(at) = text.rfind("@sha256:") else { return Ok((text, None)) };
    let digest = text[at + 1..].parse().map_err(|_| InvalidRemote("the digest is malformed: write @sha256: and 64 hexadecimal digits"))?;
    Ok((&text[..at], Some(digest)))
}

impl Reference {
    fn parse(host: &str, path: &str) -> Result<Self, InvalidRemote> {
        let (path, component) = path.split_once('#').map_or((path, None), |(path, component)| (path, Some(component.to_owned())));
        let (path, digest) = split_digest(path.strip_prefix('/').ok_or(InvalidRemote(NO_REFERENCE))?)?;
        let (repository, tag) = path.split_once(':').map_or((path, None), |(repository, tag)| (repository, Some(tag.to_owned())));
        let is_word = |word: &str| {
            word.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
                && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        let is_repository = repository.split('/').all(is_word) && !repository.contains(|sign: char| sign.is_ascii_uppercase());
        if !is_repository || !tag.iter().chain(&component).all(|word| is_word(word) && word.len() <= 128) {
            return Err(InvalidRemote(NO_REFERENCE));
        }
        Ok(Self { host: host.to_ascii_lowercase(), repository: repository.to_owned(), tag, digest, component })
    }

    /// What the registry is asked for.
    pub fn version(&self) -> String {
        self.digest.map(|digest| digest.to_string()).or_else(|| self.tag.clone()).unwrap_or_else(|| "latest".to_owned())
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "oci://{}/{}", self.host, self.repository)?;
        self.tag.iter().try_for_each(|tag| write!(out, ":{tag}"))?;
        self.digest.iter().try_for_each(|digest| write!(out, "@{digest}"))?;
        self.component.iter().try_for_each(|component| write!(out, "#{component}"))
    }
}

/// Without a query, which may hold a token.
impl fmt::Display for Remote {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Oci(reference) => reference.fmt(out),
            Self::Web { url, digest } => {
                out.write_str(url.split('?').next().unwrap_or(url))?;
                digest.iter().try_for_each(|digest| write!(out, "@{digest}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tag_or_a_plain_url_is_followed() {
        for (text, expected) in [
            ("oci://r.example/web", Some("oci://r.example/web:latest")),
            ("https://a.example/web.wasm", Some("https://a.example/web.wasm")),
            ("https://a.example/get?file=web.wasm", None),
            (&format!("oci://r.example/web:1@{}", Digest::of(b"")), None),
        ] {
            assert_eq!(text.parse::<Remote>().unwrap().followed().as_deref(), expected);
        }
    }

    #[test]
    fn reads_and_shows_sources() {
        let digest = Digest::of(b"");
        for text in [
            "oci://r.example/web".to_owned(),
            "oci://[::1]:5000/shop/web:1.4_B".to_owned(),
            format!("oci://r.example/shop:1@{digest}#api"),
            format!("https://a.example/@scope/web.wasm@{digest}"),
            "http://localhost:8000/web.wasm".to_owned(),
        ] {
            assert_eq!(text.parse::<Remote>().map(|remote| remote.to_string()), Ok(text));
        }
        assert_eq!("https://a.example/w?token=1".parse::<Remote>().map(|remote| remote.to_string()).as_deref(), Ok("https://a.example/w"));
    }

    #[test]
    fn refuses_what_is_unsafe_or_no_reference() {
        for (text, cause) in [
            ("oci://web:1", "not a valid OCI reference"),
            ("oci://r.example/Web", "not a valid OCI reference"),
            ("oci://r.example/a/../b", "not a valid OCI reference"),
            ("oci://r.example/web:1?x", "not a valid OCI reference"),
            ("oci://r.example/web@sha256:12", "digest"),
            ("https://ana:pass@a.example/w", "contains credentials"),
            ("https:///w", "no host"),
            ("http://a.example/w", "https://"),
            ("http://localhost.example/w", "https://"),
        ] {
            assert!(text.parse::<Remote>().is_err_and(|error| error.0.contains(cause)), "{text}");
        }
    }
}
