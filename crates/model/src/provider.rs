//! The database that holds a Store or a Queue in place of the servers, and its URL.

use std::{fmt, net::Ipv6Addr, str::FromStr, time::Duration};

use percent_encoding::percent_decode_str;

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

/// Each may take the whole `connect_timeout`.
const HOSTS_MAX: usize = 8;

const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// Also for `connect_timeout=0`, which libpq takes as no limit.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// Five servers stay well below the 100 connections that PostgreSQL allows by default.
const CONNECTIONS_DEFAULT: usize = 11;

const FORM: &str = "write postgres://HOST:PORT/DATABASE";

const NO_CREDENTIALS: &str = "remove user and password from the URL: they belong in the Secret, as `username` and `password`";

record! {
    /// A PostgreSQL database, which every server must reach. Only an admin sets it.
    pub PROVIDER "Provider" as Provider {
        /// `postgres://HOST[:PORT][,HOST[:PORT]]/DATABASE[?PARAMETERS]`. Certificate and host are verified unless `sslmode` says otherwise.
        "url": Shape::Text; required() => url: String,
        /// The Secret with `username` and `password`, and with `ca.crt` for a private CA.
        "secret": Shape::Name; required() => secret: Name,
    }
}

/// Where a database is. Holds no credentials.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DatabaseUrl {
    /// Names or addresses without brackets, each with its port. The first that takes writes is used.
    pub hosts: Vec<(String, u16)>,
    /// The name of the database.
    pub database: String,
    /// How the connection is protected.
    pub ssl_mode: SslMode,
    /// Whether the login is tied to the certificate.
    pub channel_binding: ChannelBinding,
    /// For each host.
    pub connect_timeout: Duration,
    /// What `pg_stat_activity` shows.
    pub application_name: String,
    /// Of each server.
    pub connections_max: usize,
}

/// As in libpq.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ChannelBinding {
    /// Never.
    Disable,
    /// Where the database offers it.
    Prefer,
    /// Or no login.
    Require,
}

/// The modes of libpq that never fall back to less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SslMode {
    /// Plain text.
    Disable,
    /// TLS with any certificate.
    Require,
    /// TLS with a certificate from the authority in the Secret, for any host.
    VerifyCa,
    /// TLS with a trusted certificate for the host.
    VerifyFull,
}

/// The error is a remedy. It never quotes the text, which may hold a password.
impl FromStr for DatabaseUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let rest = text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://"));
        let rest = rest.ok_or(
            "write postgres://HOST:PORT/DATABASE; a component reaches other databases with   egress: {allow: [\"tcp://HOST:PORT\"]}",
        )?;
        if rest.contains('@') {
            return Err(NO_CREDENTIALS);
        }
        let (rest, parameters) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, database) = rest.split_once('/').ok_or(FORM)?;
        let mut url = Self {
            hosts: hosts.split(',').map(host_and_port).collect::<Result<_, _>>()?,
            database: database.to_owned(),
            ssl_mode: SslMode::VerifyFull,
            channel_binding: ChannelBinding::Prefer,
            connect_timeout: CONNECT_TIMEOUT_DEFAULT,
            application_name: "shoal".to_owned(),
            connections_max: CONNECTIONS_DEFAULT,
        };
        for parameter in parameters.split_terminator('&') {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            url.set(name, &percent_decode_str(value).decode_utf8_lossy())?;
        }
        match () {
            () if url.hosts.len() > HOSTS_MAX => Err("name at most 8 hosts"),
            () if !is_word(database, DATABASE_BYTES_MAX) => {
                Err("end it with the name of the database: 1 to 63 letters, digits, `-`, `_` and `.`")
            }
            () if (url.ssl_mode, url.channel_binding) == (SslMode::Disable, ChannelBinding::Require) => {
                Err("`channel_binding=require` needs TLS")
            }
            () => Ok(url),
        }
    }
}

impl DatabaseUrl {
    /// Whether both name one database on a common host.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.database == other.database && self.hosts.iter().any(|host| other.hosts.contains(host))
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        match (name, value) {
            ("sslmode", "verify-full") => self.ssl_mode = SslMode::VerifyFull,
            ("sslmode", "verify-ca") => self.ssl_mode = SslMode::VerifyCa,
            ("sslmode", "require") => self.ssl_mode = SslMode::Require,
            ("sslmode", "disable") => self.ssl_mode = SslMode::Disable,
            ("sslmode", _) => return Err("`sslmode` is verify-full, verify-ca, require or disable; no mode falls back to plain text"),
            ("channel_binding", "require") => self.channel_binding = ChannelBinding::Require,
            ("channel_binding", "prefer") => self.channel_binding = ChannelBinding::Prefer,
            ("channel_binding", "disable") => self.channel_binding = ChannelBinding::Disable,
            ("channel_binding", _) => return Err("`channel_binding` is require, prefer or disable"),
            ("connect_timeout", _) => {
                let time = value.parse().ok().map(Duration::from_secs).filter(|time| *time <= CONNECT_TIMEOUT_MAX);
                let time = time.ok_or("`connect_timeout` is up to 600 seconds, without a unit")?;
                self.connect_timeout = if time.is_zero() { CONNECT_TIMEOUT_MAX } else { time };
            }
            ("application_name", _) if value.len() <= DATABASE_BYTES_MAX && !value.contains(char::is_control) => {
                value.clone_into(&mut self.application_name)
            }
            ("application_name", _) => return Err("`application_name` is one line of up to 63 bytes"),
            ("connection_limit", _) => {
                self.connections_max =
                    value.parse().ok().filter(|limit| (2..=100).contains(limit)).ok_or("`connection_limit` is 2 to 100")?;
            }
            ("target_session_attrs", "read-write" | "primary") => {}
            ("target_session_attrs", _) => return Err("`target_session_attrs` is read-write: a standby would answer with old data"),
            ("user" | "password" | "passfile", _) => return Err(NO_CREDENTIALS),
            ("sslrootcert", _) => return Err("the URL cannot refer to a file: put the CA certificate into the Secret, as `ca.crt`"),
            _ => {
                return Err(
                    "its parameters are sslmode, channel_binding, connect_timeout, application_name, connection_limit and target_session_attrs",
                );
            }
        }
        Ok(())
    }
}

fn host_and_port(text: &str) -> Result<(String, u16), &'static str> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0).ok_or("a port is 1 to 65535")?),
        None => (text, DEFAULT_PORT),
    };
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).filter(|host| host.parse::<Ipv6Addr>().is_ok());
    Ok((address.or(is_word(host, HOST_BYTES_MAX).then_some(host)).ok_or(FORM)?.to_ascii_lowercase(), port))
}

fn is_word(word: &str, bytes_max: usize) -> bool {
    (1..=bytes_max).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// `HOST:PORT,HOST:PORT/DATABASE`
impl fmt::Display for DatabaseUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = |(host, port): &(String, u16)| if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        write!(out, "{}/{}", self.hosts.iter().map(address).collect::<Vec<_>>().join(","), self.database)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_hosts_and_parameters_and_refuses_credentials_and_paths() {
        let read = |text: &str| text.parse::<DatabaseUrl>().map(|url| format!("{url} {:?}", url.ssl_mode));
        assert_eq!(read("postgres://DB.example/shop").as_deref(), Ok("db.example:5432/shop VerifyFull"));
        assert_eq!(read("postgresql://[::1]/a_b?sslmode=disable").as_deref(), Ok("[::1]:5432/a_b Disable"));
        assert_eq!(read("postgres://[::1]:6432/a?sslmode=require").as_deref(), Ok("[::1]:6432/a Require"));
        assert_eq!(read("postgres://a,b:7/c?connect_timeout=3&sslmode=verify-ca").as_deref(), Ok("a:5432,b:7/c VerifyCa"));
        for (text, remedy) in [
            ("redis://db:6379", "tcp://"),
            ("postgres://ann:se/cret@db/shop", "in the Secret"),
            ("postgres://db/shop?sslmode=prefer", "plain text"),
            ("postgres://db/shop?sslmode=disable&password=x", "in the Secret"),
            ("postgres://db/shop?sslrootcert=/etc/ca.crt", "cannot refer to a file"),
            ("postgres://db/shop?host=/run/postgresql", "its parameters"),
            ("postgres://db/shop?sslmode=disable&channel_binding=require", "needs TLS"),
            ("postgres://db/shop?application_name=a%00b", "one line"),
            ("postgres://db/shop?connection_limit=1", "2 to 100"),
            ("postgres://db:0/shop", "port"),
            ("postgres://db", "DATABASE"),
            ("postgres:///shop", "HOST"),
            ("postgres://a,/shop", "HOST"),
            ("postgres://db/", "name of the database"),
        ] {
            assert!(read(text).is_err_and(|error| error.contains(remedy)), "{text}: {:?}", read(text));
        }
    }
}
