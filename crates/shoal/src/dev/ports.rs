//! Selects the ports of `shoal dev`: the one of a flag, else the project's previous ports, the default, or any free
//! port. Remembers them in a file, so that the URLs of a project stay the same.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
};

pub const API: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7070);
/// Loopback only, unlike the default of `shoal server`.
pub const HTTP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
/// Used when there are certificates.
pub const HTTPS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8443);

/// In the data directory.
const FILE: &str = "ports.json";

/// The first port, and those that replaced it while it was in use.
const SAVED_PORTS_MAX: usize = 3;

/// By flag, oldest first.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Ports(BTreeMap<String, Vec<u16>>);

impl Ports {
    /// Empty when the file is missing or invalid.
    pub fn load(data: &Path) -> Self {
        let text = fs::read(data.join(FILE)).unwrap_or_default();
        Self(serde_json::from_slice(&text).unwrap_or_default())
    }

    pub fn store(&self, data: &Path) -> io::Result<()> {
        fs::write(data.join(FILE), serde_json::to_vec(&self.0)?)
    }

    /// The address to listen on, and a hint when it is unexpected. A `wanted` address is used even if it is in use, and
    /// then the node fails to start. Selecting the `default` explicitly forgets the previous ports.
    pub fn choose(&mut self, flag: &str, wanted: Option<SocketAddr>, default: SocketAddr) -> (SocketAddr, Option<String>) {
        if let Some(wanted) = wanted {
            if wanted == default {
                self.0.remove(flag);
            }
            return (wanted, None);
        }
        let is_free = |address: &SocketAddr| TcpListener::bind(address).is_ok();
        let before = self.0.get(flag).into_iter().flatten().map(|port| SocketAddr::new(default.ip(), *port));
        match before.chain([default]).find(is_free) {
            Some(address) if address != default && is_free(&default) => {
                (address, Some(format!("{address} as before; the default address is free: {flag} {default} selects it")))
            }
            Some(address) => (address, None),
            None => {
                let hint = format!("{default} is in use: using a free port (choose one with {flag})");
                (SocketAddr::new(default.ip(), 0), Some(hint))
            }
        }
    }

    pub fn remember(&mut self, flag: &str, url: &str) {
        let Some(port) = url.rsplit_once(':').and_then(|(_, port)| port.trim_end_matches('/').parse().ok()) else { return };
        let kept = self.0.entry(flag.to_owned()).or_default();
        if !kept.contains(&port) {
            kept.truncate(SAVED_PORTS_MAX - 1);
            kept.push(port);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each test uses its own loopback address `127.0.0.last`, so no other program takes the port after it is released.
    fn taken(last: u8) -> (TcpListener, SocketAddr) {
        let taken = TcpListener::bind((Ipv4Addr::new(127, 0, 0, last), 0)).expect("a free port");
        let address = taken.local_addr().expect("a bound socket has an address");
        (taken, address)
    }

    #[test]
    fn replaces_port_in_use_unless_explicit() {
        let (listener, address) = taken(71);
        let mut ports = Ports::default();
        let (chosen, hint) = ports.choose("--http", None, address);
        assert_eq!((chosen, hint.is_some()), (SocketAddr::new(address.ip(), 0), true));
        assert_eq!(ports.choose("--http", Some(address), API), (address, None));
        drop(listener);
        assert_eq!(ports.choose("--http", None, address), (address, None));
    }

    #[test]
    fn project_keeps_its_ports() {
        let data = tempfile::tempdir().expect("a temporary directory");
        let (first, default) = taken(72);
        let (other, own) = taken(72);
        drop(other);
        let mut ports = Ports::load(data.path());
        ports.remember("--http", &format!("http://{own}"));
        ports.store(data.path()).expect("written");
        let mut ports = Ports::load(data.path());
        assert_eq!(ports.choose("--http", None, default), (own, None));
        drop(first);
        let (chosen, hint) = ports.choose("--http", None, default);
        assert_eq!(chosen, own, "also when the default one is free");
        assert!(hint.is_some_and(|hint| hint.ends_with(&format!("--http {default} selects it"))));
        let other = TcpListener::bind(own).expect("a free port");
        assert_eq!(ports.choose("--http", None, default), (default, None), "it is in use");
        drop(other);
        assert_eq!(ports.choose("--http", Some(default), default), (default, None));
        assert_eq!(ports.choose("--http", None, default), (default, None));
        fs::write(data.path().join(FILE), "{").expect("written");
        assert_eq!(Ports::load(data.path()), Ports::default(), "an invalid file is ignored");
    }
}
