//! Finds the user of the process at the other end of a local connection, and binds sockets with long paths.

#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only servers look for a connection"))]
mod proc_net;
mod short_path;
#[cfg(target_os = "linux")]
mod sock_diag;
mod socket_info;

use std::{io, net::SocketAddr};

pub use short_path::ShortPath;
#[cfg(target_os = "linux")]
use socket_info::SocketInfo;

/// A user id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct User(pub u32);

/// The user at the other end is unknown.
#[derive(Debug, thiserror::Error)]
pub enum UnknownPeer {
    /// A remote connection, or the process has closed its end. The kernel then reports the socket as owned by root.
    #[error("no process of this machine holds the other end of the connection from {from}")]
    NoLocalProcess {
        /// The other end.
        from: SocketAddr,
    },
    /// Neither `sock_diag` nor `/proc/net` is available.
    #[error("the kernel cannot be asked who holds the other end of the connection from {from}")]
    KernelUnavailable {
        /// The other end.
        from: SocketAddr,
        /// The error of `/proc/net`.
        source: io::Error,
    },
}

/// `TCP_ESTABLISHED`.
#[cfg(target_os = "linux")]
const ESTABLISHED: u8 = 1;

impl User {
    /// The effective user of this process.
    pub fn current() -> Self {
        Self(rustix::process::geteuid().as_raw())
    }

    /// Whether it is root or the user of this process. Both can control this process anyway.
    pub fn is_trusted(self) -> bool {
        self.0 == 0 || self == Self::current()
    }
}

/// The user of the process at the end `from` of a local TCP connection. This process has the other end, `to`. Takes
/// microseconds, or reads `/proc/net/tcp` if `sock_diag` is not available.
///
/// # Errors
/// The user is unknown. This includes a closed socket, which the kernel assigns to root.
#[cfg(target_os = "linux")]
pub fn connection_user(from: SocketAddr, to: SocketAddr) -> Result<User, UnknownPeer> {
    let from = canonical(from);
    let to = canonical(to);
    let seen = match sock_diag::query(from, to) {
        Ok(seen) => Some(seen),
        // The kernel module may be missing.
        Err(_) => proc_net::find(from, to).map_err(|source| UnknownPeer::KernelUnavailable { from, source })?,
    };
    seen.and_then(SocketInfo::user).ok_or(UnknownPeer::NoLocalProcess { from })
}

/// The users that listen at `at` or on all addresses of its port. Reads `/proc/net/tcp`.
///
/// # Errors
/// The table cannot be read.
pub fn listener_users(at: SocketAddr) -> io::Result<Vec<User>> {
    let seen = proc_net::listeners(canonical(at))?;
    Ok(seen.into_iter().map(|seen| User(seen.user)).collect())
}

#[cfg(target_os = "linux")]
impl SocketInfo {
    /// `None` if no process has the socket or one end is closed.
    fn user(self) -> Option<User> {
        (self.state == ESTABLISHED && self.inode != 0).then_some(User(self.user))
    }
}

/// Maps IPv4-mapped IPv6 addresses to IPv4.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::{Shutdown, TcpListener, TcpStream},
    };

    use super::*;

    /// The client and the server end of a connection over `host`.
    fn pair(host: &str) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind((host, 0)).unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (client, listener.accept().unwrap().0)
    }

    fn ends(server: &TcpStream) -> (SocketAddr, SocketAddr) {
        (server.peer_addr().unwrap(), server.local_addr().unwrap())
    }

    /// The results of `sock_diag` and of `/proc/net`.
    fn both(from: SocketAddr, to: SocketAddr) -> [Option<SocketInfo>; 2] {
        let table = proc_net::find(canonical(from), canonical(to)).unwrap();
        let asked = sock_diag::query(canonical(from), canonical(to)).ok();
        if asked.is_none() && table.is_some() {
            test_support::skip("this kernel answers by its table only");
        }
        [asked.or(table), table]
    }

    #[test]
    fn finds_user_of_local_connection() {
        for host in ["127.0.0.1", "::1"] {
            let Ok(_) = TcpListener::bind((host, 0)) else { continue };
            let (_client, server) = pair(host);
            let (from, to) = ends(&server);
            assert_eq!(connection_user(from, to).unwrap(), User::current(), "{host}");
            for seen in both(from, to) {
                assert_eq!(seen.and_then(SocketInfo::user), Some(User::current()), "{host}");
            }
        }
    }

    #[test]
    fn distinguishes_other_users() {
        if !rustix::process::geteuid().is_root() {
            test_support::skip("only root can become another user");
            return;
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        // The kernel assigns a socket to the user of the creating thread.
        let client = std::thread::spawn(move || {
            let user = rustix::thread::Uid::from_raw(60_773);
            rustix::thread::set_thread_res_uid(user, user, user).unwrap();
            TcpStream::connect(to).unwrap()
        });
        let client = client.join().unwrap();
        let (server, from) = listener.accept().unwrap();
        assert_eq!(connection_user(from, to).unwrap(), User(60_773));
        assert!(!User(60_773).is_trusted() && User(0).is_trusted() && User::current().is_trusted());
        for seen in both(from, to) {
            assert_eq!(seen.and_then(SocketInfo::user), Some(User(60_773)));
        }
        drop((client, server));
    }

    /// The kernel reports a closed socket as owned by root. A request on it must not count as one from root.
    #[test]
    fn closed_connection_has_no_user() {
        let (mut client, mut server) = pair("127.0.0.1");
        let (from, to) = ends(&server);
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        drop(client);
        // The client end is closed.
        server.read_to_end(&mut Vec::new()).unwrap();
        assert!(matches!(connection_user(from, to), Err(UnknownPeer::NoLocalProcess { .. })));
        assert_eq!(both(from, to).map(|seen| seen.and_then(SocketInfo::user)), [None, None]);

        let (client, mut server) = pair("127.0.0.1");
        client.shutdown(Shutdown::Write).unwrap();
        server.read_to_end(&mut Vec::new()).unwrap();
        let (from, to) = ends(&server);
        assert!(connection_user(from, to).is_err(), "a half-closed socket has no user");
    }

    #[test]
    fn finds_user_of_listener() {
        for host in ["127.0.0.1", "0.0.0.0", "::"] {
            let Ok(listener) = TcpListener::bind((host, 0)) else { continue };
            let at = SocketAddr::from(([127, 0, 0, 1], listener.local_addr().unwrap().port()));
            assert_eq!(listener_users(at).unwrap(), [User::current()], "{host}");
            let _client = TcpStream::connect(at).unwrap();
            let _server = listener.accept().unwrap();
            drop(listener);
            assert_eq!(listener_users(at).unwrap(), [], "a connection is no listener");
        }
    }

    #[test]
    fn refuses_listeners_and_remote_addresses() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(connection_user(other.local_addr().unwrap(), to).is_err(), "a listening socket has no other end");
        assert!(connection_user("192.0.2.7:1".parse().unwrap(), to).is_err());
        assert!(connection_user("[2001:db8::7]:1".parse().unwrap(), to).is_err());
    }
}
