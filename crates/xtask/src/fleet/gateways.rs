//! A connection to one of several gateways, which moves to the next one after a failure.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use harness::http::{Answer, Connection};

/// Longer than the 5 s for which a store or queue waits for a leader.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The host in the manifest of the app.
const DEFAULT_HOST: &str = "drones.localhost";

/// Where the app is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub host: String,
    addresses: Vec<String>,
}

impl Target {
    /// Names below `localhost` are loopback, as in browsers and curl; not every resolver knows that.
    pub fn parse(urls: &[String]) -> Result<Self> {
        let mut host = None;
        let mut addresses = Vec::new();
        for url in urls {
            let authority = url.strip_prefix("http://").map(|rest| rest.trim_end_matches('/')).filter(|rest| !rest.contains('/'));
            let authority = authority.with_context(|| format!("`{url}` is not of the form http://HOST:PORT"))?;
            let (name, port) = authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).unwrap_or((authority, "80"));
            ensure!(port.parse::<u16>().is_ok(), "`{url}` has no valid port");
            let is_address = name == "localhost" || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
            host.get_or_insert(if is_address { DEFAULT_HOST } else { name });
            addresses.push(format!("{}:{port}", if name.ends_with(".localhost") { "127.0.0.1" } else { name }));
        }
        Ok(Self { host: host.context("there is no gateway")?.to_owned(), addresses })
    }

    /// A client that begins with the gateway `number`, counted round robin.
    pub fn gateways(&self, number: usize) -> Gateways {
        Gateways { target: self.clone(), current: number % self.addresses.len(), connection: None }
    }
}

pub struct Gateways {
    target: Target,
    current: usize,
    connection: Option<Connection>,
}

impl Gateways {
    /// Runs `request` with a connection and the app's host. After an error or a status 5xx the next call uses the next gateway.
    pub fn send(&mut self, request: impl FnOnce(&mut Connection, &str) -> Result<Answer>) -> Result<Answer> {
        let answer = self.connection.take().map_or_else(|| self.open(), Ok).and_then(|mut connection| {
            let answer = request(&mut connection, &self.target.host)?;
            self.connection = answer.keeps_open.then_some(connection);
            Ok(answer)
        });
        if !answer.as_ref().is_ok_and(|answer| answer.status < 500) {
            self.advance();
        }
        answer
    }

    /// Opens a stream; the next call uses the next gateway.
    pub fn subscribe(&mut self, path: &str) -> Result<Connection> {
        let connection = self.open();
        self.advance();
        let mut connection = connection?;
        connection.subscribe(&self.target.host, path)?;
        Ok(connection)
    }

    fn open(&self) -> Result<Connection> {
        Connection::open_with_timeout(&self.target.addresses[self.current], TIMEOUT)
    }

    fn advance(&mut self) {
        self.connection = None;
        self.current = (self.current + 1) % self.target.addresses.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_host_and_address_from_a_url() {
        for (url, host, address) in [
            ("http://drones.localhost:8080/", "drones.localhost", "127.0.0.1:8080"),
            ("http://127.0.0.1:8180", "drones.localhost", "127.0.0.1:8180"),
            ("http://[::1]", "drones.localhost", "[::1]:80"),
            ("http://drones.example", "drones.example", "drones.example:80"),
        ] {
            assert_eq!(Target::parse(&[url.into()]).unwrap(), Target { host: host.into(), addresses: vec![address.into()] });
        }
        for url in ["https://drones.example", "http://drones.example/v1", "http://drones.example:x"] {
            assert!(Target::parse(&[url.into()]).is_err(), "{url}");
        }
    }
}
