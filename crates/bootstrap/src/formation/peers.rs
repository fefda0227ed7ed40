//! The list of machines that form a cluster. Sorted, so that it is the same on all machines.

use crate::formation::limits::PEERS_MAX;

const PEER_PORT: u16 = 7071;

/// `HOST:PORT` of each peer port: sorted, unique, not empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerList(Vec<String>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPeerList {
    #[error("--expect {expected} and --peers with {found} {}: --peers must list every expected machine, including this machine", if *found == 1 { "address" } else { "addresses" })]
    Count {
        /// The value of `--expect`.
        expected: usize,
        /// The number of addresses in `--peers`.
        found: usize,
    },
    #[error("--peers names {address} twice")]
    Duplicate { address: String },
    #[error("`{text}` in --peers is not HOST or HOST:PORT")]
    Address { text: String },
    #[error("--peers names {found} machines; at most {PEERS_MAX} can form a cluster automatically")]
    TooMany { found: usize },
}

impl PeerList {
    /// Parses `expected` addresses.
    ///
    /// # Errors
    /// The number is wrong, or an address is invalid or duplicate.
    pub fn new(expected: usize, addresses: &[String]) -> Result<Self, InvalidPeerList> {
        let mut peers = addresses.iter().map(|text| address(text)).collect::<Result<Vec<_>, _>>()?;
        peers.sort();
        if let Some(pair) = peers.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(InvalidPeerList::Duplicate { address: pair[0].clone() });
        }
        if peers.is_empty() || peers.len() != expected {
            return Err(InvalidPeerList::Count { expected, found: peers.len() });
        }
        if peers.len() > PEERS_MAX {
            return Err(InvalidPeerList::TooMany { found: peers.len() });
        }
        Ok(Self(peers))
    }

    /// The founder.
    pub fn first(&self) -> &str {
        &self.0[0]
    }

    pub fn all(&self) -> &[String] {
        &self.0
    }

    pub fn contains(&self, address: &str) -> bool {
        self.0.iter().any(|peer| peer == address)
    }
}

fn address(text: &str) -> Result<String, InvalidPeerList> {
    let trimmed = text.trim().to_lowercase();
    let odd = |character: char| character.is_whitespace() || matches!(character, '/' | '@' | ',');
    let address = with_port(&trimmed);
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    if host.is_empty() || trimmed.contains(odd) {
        return Err(InvalidPeerList::Address { text: text.to_owned() });
    }
    Ok(address)
}

/// Adds the default peer port if `address` has none.
pub fn with_port(address: &str) -> String {
    let bracketed = address.rsplit_once(']').map_or(address, |(_, rest)| rest);
    let has_port = bracketed.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if has_port { address.to_owned() } else { format!("{address}:{PEER_PORT}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(expected: usize, addresses: &[&str]) -> Result<Vec<String>, String> {
        let addresses: Vec<String> = addresses.iter().map(|&text| text.to_owned()).collect();
        PeerList::new(expected, &addresses).map(|peers| peers.0).map_err(|error| error.to_string())
    }

    #[test]
    fn normalizes_peer_addresses() {
        let expected = Ok(vec!["10.0.0.9:7071".to_owned(), "a.example:7071".to_owned(), "b.example:17071".to_owned()]);
        assert_eq!(peers(3, &["a.example", "b.example:17071", "10.0.0.9"]), expected);
        assert_eq!(peers(3, &[" B.example:17071", "10.0.0.9:7071", "A.example"]), expected);
        assert_eq!(peers(1, &["[fd00::1]"]), Ok(vec!["[fd00::1]:7071".to_owned()]));
    }

    #[test]
    fn refuses_invalid_peer_lists() {
        let check = |expected: usize, addresses: &[&str], words: &str| {
            let error = peers(expected, addresses).expect_err("no list");
            assert!(error.contains(words), "{error}");
        };
        check(3, &["a", "b"], "--expect 3 and --peers with 2 addresses");
        check(2, &["a"], "--peers with 1 address:");
        check(0, &[], "--peers with 0 addresses");
        check(2, &["a", "A:7071"], "names a:7071 twice");
        check(2, &["a", ""], "`` in --peers is not HOST");
        check(2, &["a", "https://b"], "`https://b` in --peers is not HOST");
        check(10, &["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"], "at most 9");
    }

    #[test]
    fn adds_default_peer_port() {
        for (address, expected) in [
            ("a.example", "a.example:7071"),
            ("a.example:1", "a.example:1"),
            ("10.0.0.1", "10.0.0.1:7071"),
            ("[::1]", "[::1]:7071"),
            ("[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(with_port(address), expected);
        }
    }
}
