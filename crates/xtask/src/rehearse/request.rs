//! The requests of the shop's users, and what makes an answer right. Must never repeat a request.

use std::{fmt, time::Duration};

use harness::http::Connection;

pub const SHOP_HOST: &str = "shop.localhost";

/// No user waits longer. It is above every wait of the cluster for a slot, an instance or a leader.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// What a request is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Site,
    Api,
    Feed,
    SmallApp,
}

impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Site => "the site",
            Self::Api => "the API",
            Self::Feed => "event streams",
            Self::SmallApp => "small apps",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failure {
    /// The gateway accepts no connection; nothing was sent.
    Unreachable,
    /// No complete answer.
    Broken(String),
    /// An error, with Shoal's code if the body has one.
    Status(u16, Option<String>),
    /// A success with another body than the right one.
    WrongBody,
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable => out.write_str("no connection"),
            Self::Broken(reason) => out.write_str(reason),
            Self::Status(status, None) => write!(out, "{status}"),
            Self::Status(status, Some(code)) => write!(out, "{status} {code}"),
            Self::WrongBody => out.write_str("a wrong body"),
        }
    }
}

impl std::error::Error for Failure {}

#[derive(Debug, Clone)]
pub struct Request {
    pub target: Target,
    pub host: String,
    pub path: String,
    /// With the API key it is a POST.
    pub key: Option<String>,
    /// A part of the right body.
    expected: String,
}

impl Request {
    pub fn get(target: Target, host: &str, path: &str, expected: &str) -> Self {
        Self { target, host: host.to_owned(), path: path.to_owned(), key: None, expected: expected.to_owned() }
    }

    /// A POST that needs no API key.
    pub fn post(target: Target, host: &str, path: &str, expected: &str) -> Self {
        Self { key: Some(String::new()), ..Self::get(target, host, path, expected) }
    }

    /// A GET of the shop's API.
    pub fn api(path: &str, expected: &str) -> Self {
        Self::get(Target::Api, SHOP_HOST, path, expected)
    }

    pub fn page() -> Self {
        Self::get(Target::Site, SHOP_HOST, "/", "</html>")
    }

    pub fn small_app(number: usize) -> Self {
        Self::get(Target::SmallApp, &format!("{}.localhost", small_app_name(number)), "/", &small_app_page(number))
    }

    pub fn order(id: &str, key: &str) -> Self {
        Self { key: Some(key.to_owned()), ..Self::api(&format!("/api/orders/{id}"), id) }
    }

    pub fn login(key: &str) -> Self {
        Self { key: Some(key.to_owned()), ..Self::api("/api/login", "") }
    }

    /// Sends it on a new connection.
    pub fn send(&self, gateway: &str) -> Result<(), Failure> {
        let mut connection = connect(gateway)?;
        let answer = match &self.key {
            Some(key) => connection.post(&self.host, &self.path, &[("X-Api-Key", key)], ""),
            None => connection.get(&self.host, &self.path),
        };
        let answer = answer.map_err(|error| Failure::Broken(error.to_string()))?;
        match answer.status {
            200..300 if answer.body.contains(&self.expected) => Ok(()),
            200..300 => Err(Failure::WrongBody),
            status => Err(Failure::Status(status, error_code(&answer.body))),
        }
    }

    /// Opens it as an event stream.
    pub fn subscribe(&self, gateway: &str) -> Result<Connection, Failure> {
        let mut connection = connect(gateway)?;
        connection.subscribe(&self.host, &self.path).map_err(|error| Failure::Broken(error.to_string()))?;
        Ok(connection)
    }
}

pub fn small_app_name(number: usize) -> String {
    format!("small-{number}")
}

pub fn small_app_page(number: usize) -> String {
    format!("<h1>{}</h1>", small_app_name(number))
}

fn connect(gateway: &str) -> Result<Connection, Failure> {
    Connection::open_with_timeout(gateway, TIMEOUT).map_err(|_| Failure::Unreachable)
}

/// For the table only.
fn error_code(body: &str) -> Option<String> {
    let is_code = |word: &&str| word.len() == 5 && word.starts_with("E0") && word[1..].bytes().all(|byte| byte.is_ascii_digit());
    body.split(|letter: char| !letter.is_ascii_alphanumeric()).find(is_code).map(str::to_owned)
}
