//! The database that holds a Store or a Queue in place of the servers, and its URL.

use std::{fmt, net::Ipv6Addr, str::FromStr};

use crate::{
    id::Name,
    kinds::shape::{Shape, record},
    limits::HOST_BYTES_MAX,
};

/// The key of the user's name in the Secret of a provider.
pub const USERNAME: &str = "username";

/// The key of the password.
pub const PASSWORD: &str = "password";

/// The key of the certificates to trust, which may be missing.
pub const AUTHORITY: &str = "ca.crt";

const DEFAULT_PORT: u16 = 5432;

/// PostgreSQL cuts a longer name.
const DATABASE_BYTES_MAX: usize = 63;

record! {
    /// A PostgreSQL database, which every server must reach. Only an admin sets it.
    pub PROVIDER "Provider" as Provider {
        /// `postgres://HOST[:PORT]/DATABASE`. The certificate is verified unless `?sslmode=require` or `?sslmode=disable` follows.
        "url": Shape::Text; required() => url: String,
        /// The Secret with `username` and `password`, and with `ca.crt` for a private authority.
        "secret": Shape::Name; required() => secret: Name,
    }
}

/// Where a database is. Holds no credentials.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DatabaseUrl {
    /// A name or an address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The name of the database.
    pub database: String,
    /// How the connection is protected.
    pub ssl_mode: SslMode,
}

/// The modes of libpq that never fall back to less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SslMode {
    /// Plain text.
    Disable,
    /// TLS with any certificate.
    Require,
    /// TLS with a trusted certificate for the host.
    VerifyFull,
}

/// The error is a remedy. It never quotes the text, which may hold a password.
impl FromStr for DatabaseUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        const FORM: &str = "write postgres://HOST:PORT/DATABASE";
        let rest = text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://"));
        let rest = rest.ok_or(
            "write postgres://HOST:PORT/DATABASE; a component reaches other databases with   egress: {allow: [\"tcp://HOST:PORT\"]}",
        )?;
        if rest.contains('@') {
            return Err("remove user and password from it: they belong into the Secret, as `username` and `password`");
        }
        let (rest, ssl_mode) = match rest.split_once('?') {
            None => (rest, SslMode::VerifyFull),
            Some((rest, "sslmode=verify-full")) => (rest, SslMode::VerifyFull),
            Some((rest, "sslmode=require")) => (rest, SslMode::Require),
            Some((rest, "sslmode=disable")) => (rest, SslMode::Disable),
            Some(_) => return Err("the only parameter is `sslmode`: verify-full, require or disable"),
        };
        let (authority, database) = rest.split_once('/').ok_or(FORM)?;
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0).ok_or("a port is 1 to 65535")?),
            None => (authority, DEFAULT_PORT),
        };
        let is_word = |word: &str, most: usize| {
            (1..=most).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).filter(|host| host.parse::<Ipv6Addr>().is_ok());
        let host = address.or(is_word(host, HOST_BYTES_MAX).then_some(host)).ok_or(FORM)?;
        if !is_word(database, DATABASE_BYTES_MAX) {
            return Err("end it with the name of the database: 1 to 63 letters, digits, `-`, `_` and `.`");
        }
        Ok(Self { host: host.to_ascii_lowercase(), port, database: database.to_owned(), ssl_mode })
    }
}

/// `HOST:PORT/DATABASE`
impl fmt::Display for DatabaseUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, database, .. } = self;
        if host.contains(':') { write!(out, "[{host}]:{port}/{database}") } else { write!(out, "{host}:{port}/{database}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_host_port_database_and_mode_and_nothing_else() {
        let read = |text: &str| text.parse::<DatabaseUrl>().map(|url| format!("{url} {:?}", url.ssl_mode));
        assert_eq!(read("postgres://DB.example/shop").as_deref(), Ok("db.example:5432/shop VerifyFull"));
        assert_eq!(read("postgresql://[::1]/a_b?sslmode=disable").as_deref(), Ok("[::1]:5432/a_b Disable"));
        assert_eq!(read("postgres://[::1]:6432/a?sslmode=require").as_deref(), Ok("[::1]:6432/a Require"));
        for (text, remedy) in [
            ("redis://db:6379", "tcp://"),
            ("postgres://ann:se/cret@db/shop", "into the Secret"),
            ("postgres://db/shop?sslmode=prefer", "only parameter"),
            ("postgres://db/shop?sslmode=disable&password=x", "only parameter"),
            ("postgres://db:0/shop", "port"),
            ("postgres://db", "DATABASE"),
            ("postgres:///shop", "HOST"),
            ("postgres://a,b/shop", "HOST"),
            ("postgres://db/", "name of the database"),
        ] {
            assert!(read(text).is_err_and(|error| error.contains(remedy)), "{text}: {:?}", read(text));
        }
    }
}
