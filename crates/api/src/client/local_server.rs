//! Local servers that were not configured: a socket in the working directory, the default port. Any local user could
//! listen there, so the client checks that root or its own user runs the server.

use std::{
    fmt, io,
    net::{SocketAddr, TcpStream, ToSocketAddrs},
    os::unix::net::UnixStream,
    path::PathBuf,
};

use crate::{
    limits::CONNECT_MAX,
    peer_credentials::{ShortPath, User},
};

/// The address of a local server that was not configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalServer {
    /// A Unix socket.
    Socket(PathBuf),
    /// `HOST:PORT` on this machine, without TLS.
    Http(String),
}

impl LocalServer {
    /// Checks that a trusted server listens. Sends nothing. Needs a tokio runtime.
    ///
    /// # Errors
    /// No server listens, or another user runs it (`PermissionDenied`).
    pub fn probe(&self) -> io::Result<()> {
        match self {
            Self::Socket(path) => {
                let short = ShortPath::of(path)?;
                let stream = UnixStream::connect(short.path())?;
                stream.set_nonblocking(true)?;
                check_socket(&tokio::net::UnixStream::from_std(stream)?)
            }
            Self::Http(authority) => {
                let at = authority.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
                TcpStream::connect_timeout(&at, CONNECT_MAX)?;
                check_listener(at)
            }
        }
    }
}

/// Checks the user of the process at the other end.
pub(super) fn check_socket(stream: &tokio::net::UnixStream) -> io::Result<()> {
    check(&[User(stream.peer_cred()?.uid())])
}

/// Checks the users that listen at `at`.
pub(super) fn check_listener(at: SocketAddr) -> io::Result<()> {
    check(&crate::peer_credentials::listener_users(at)?)
}

fn check(users: &[User]) -> io::Result<()> {
    match users.iter().find(|user| !user.is_trusted()) {
        Some(User(user)) => Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("user {user} runs it"))),
        None if users.is_empty() => Err(io::Error::new(io::ErrorKind::PermissionDenied, "the user who runs it is unknown")),
        None => Ok(()),
    }
}

impl fmt::Display for LocalServer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => write!(out, "unix:{}", path.display()),
            Self::Http(authority) => write!(out, "http://{authority}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trusts_only_root_and_own_user() {
        let kind = |users: &[User]| check(users).map_err(|error| error.kind());
        assert_eq!(kind(&[User(0), User::current()]), Ok(()));
        assert_eq!(kind(&[User(0), User(60_773)]), Err(io::ErrorKind::PermissionDenied));
        assert_eq!(kind(&[]), Err(io::ErrorKind::PermissionDenied), "an unknown user is not trusted");
    }

    #[tokio::test]
    async fn accepts_listeners_of_own_process() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("api.sock");
        assert_eq!(LocalServer::Socket(path.clone()).probe().expect_err("no server").kind(), io::ErrorKind::NotFound);
        let _socket = std::os::unix::net::UnixListener::bind(&path).expect("a socket");
        LocalServer::Socket(path).probe().expect("it is ours");
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        LocalServer::Http(listener.local_addr().expect("bound").to_string()).probe().expect("it is ours");
    }

    #[tokio::test]
    async fn refuses_listener_of_another_user() {
        if !rustix::process::geteuid().is_root() {
            test_support::skip("only root can become another user");
            return;
        }
        // The kernel assigns a socket to the user of the creating thread.
        let binding = std::thread::spawn(|| {
            let user = rustix::thread::Uid::from_raw(60_773);
            rustix::thread::set_thread_res_uid(user, user, user).expect("root may");
            std::net::TcpListener::bind("127.0.0.1:0").expect("a free port")
        });
        let listener = binding.join().expect("bound");
        let refused = LocalServer::Http(listener.local_addr().expect("bound").to_string()).probe().expect_err("it is another user's");
        assert_eq!((refused.kind(), refused.to_string().as_str()), (io::ErrorKind::PermissionDenied, "user 60773 runs it"));
    }
}
