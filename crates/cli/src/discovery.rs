//! Finds the server: the order of the addresses, and the error when none answers.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use api::client::{LocalServer, Server};
use model::{Code, problem::Problem};
use transport::AuthorityDigest;

use crate::failure::{Exit, Failure};

/// The data directory of a system-wide server.
pub const SYSTEM_DATA_DIRECTORY: &str = "/var/lib/shoal";
/// The data directory of `shoal dev`, relative to the working directory.
pub const DEV_DATA_DIRECTORY: &str = ".shoal";
/// The API socket in the data directory.
pub const API_SOCKET: &str = "api.sock";
/// The default address of a server's API.
pub const DEFAULT_API: &str = "127.0.0.1:7070";

/// Parses `--server`: `unix:PATH`, `http://HOST:PORT` or `HOST:PORT`.
pub fn parse_server(text: &str) -> Result<Server, Failure> {
    text.parse().map_err(|_| invalid_address(text))
}

/// Parses `https://HOST:PORT` of a cluster with a known authority.
pub fn parse_pinned_server(text: &str, authority: AuthorityDigest) -> Result<Server, Failure> {
    Server::pinned(text, authority).map_err(|_| invalid_address(text))
}

fn invalid_address(text: &str) -> Failure {
    let message = format!("`{text}` is not an address of a server");
    Failure::usage(message, "write it as https://10.0.0.1:7070, http://127.0.0.1:7070 or unix:/var/lib/shoal/api.sock")
}

/// The addresses in the order in which they are tried. An explicit address is the only one.
pub fn candidate_servers(server: Option<&str>, data_directory: Option<&Path>) -> Result<Vec<Server>, Failure> {
    let socket = |directory: &Path| Server::Socket(directory.join(API_SOCKET));
    match (server, data_directory) {
        (Some(server), _) => Ok(vec![parse_server(server)?]),
        (None, Some(directory)) => Ok(vec![socket(directory)]),
        (None, None) => {
            let here = project_directory().join(API_SOCKET);
            // Another user may own the working directory or the port. Only root can write to the system data directory.
            let here = Server::Local(LocalServer::Socket(here));
            let port = Server::Local(LocalServer::Http(DEFAULT_API.to_owned()));
            Ok(vec![here, socket(Path::new(SYSTEM_DATA_DIRECTORY)), port])
        }
    }
}

/// Where `shoal dev` has or would have its data, seen from the working directory.
pub fn project_directory() -> PathBuf {
    let above = std::env::current_dir().ok().and_then(|directory| find_parent_project(&directory, std::env::home_dir().as_deref()));
    above.unwrap_or_else(|| Path::new(".").join(DEV_DATA_DIRECTORY))
}

/// The data directory of the project around `directory`, found as git finds a repository. Excludes the home directory,
/// everything above it, and directories of other users.
fn find_parent_project(directory: &Path, home: Option<&Path>) -> Option<PathBuf> {
    if directory.join(DEV_DATA_DIRECTORY).is_dir() || home == Some(directory) {
        return None;
    }
    let is_own = |path: &PathBuf| path.metadata().is_ok_and(|found| found.is_dir() && found.uid() == rustix::process::geteuid().as_raw());
    let above = directory.ancestors().skip(1).take_while(|above| home != Some(*above));
    above.map(|above| above.join(DEV_DATA_DIRECTORY)).find(is_own)
}

/// The first address that `dial` reaches.
///
/// # Errors
/// E0605 with every address and why it failed.
pub fn first_reachable<C>(addresses: Vec<Server>, mut dial: impl FnMut(&Server) -> std::io::Result<C>) -> Result<(Server, C), Failure> {
    let mut tried = Vec::new();
    let mut denied = None;
    for address in addresses {
        match dial(&address) {
            Ok(connection) => return Ok((address, connection)),
            Err(error) => {
                tried.push(format!("{address} ({})", io_reason(&error)));
                if error.kind() == std::io::ErrorKind::PermissionDenied && matches!(address, Server::Socket(_) | Server::Local(_)) {
                    denied.get_or_insert(address);
                }
            }
        }
    }
    Err(denied.map_or_else(|| unreachable_failure(&tried), |address| other_user_failure(&address)))
}

/// The data directory in the working directory, when its node does not answer and discovery continued to `first`.
pub fn skipped_project<'a>(addresses: &'a [Server], first: &Server) -> Option<&'a Path> {
    let Some(here @ Server::Local(LocalServer::Socket(socket))) = addresses.first() else { return None };
    socket.parent().filter(|directory| here != first && directory.is_dir())
}

/// E0605 for a change that would go to `found`, which probably belongs to another project.
pub fn other_project_failure(here: &Path, found: &Server) -> Failure {
    let message = format!("the node of {} is not running, and {found} may belong to another project", here.display());
    let help = format!("start the node of this directory with `shoal dev`, or select the other one with --server {found}");
    Failure::from_problem(Problem::new(Code::E0605, message).help(help))
}

/// The failure for a server of another user: either its socket denies access, or discovery found it without a name.
fn other_user_failure(address: &Server) -> Failure {
    let message = match address {
        Server::Local(_) => format!("{address} belongs to another user, and was not named explicitly"),
        _ => format!("{address} belongs to another user: permission denied"),
    };
    let help = "run the command as the user the server runs as, for example with `sudo`, or name the server with --server; other \
                users need a token: `shoal login URL`";
    Failure::new(Exit::NotAllowed, message, help)
}

pub fn unreachable_failure(tried: &[String]) -> Failure {
    let message = format!("no server answers; tried {}", tried.join(", "));
    let help = "start one with `shoal dev` or `shoal server`, name one with --server or SHOAL_SERVER, or `shoal login URL`";
    Failure::from_problem(Problem::new(Code::E0605, message).help(help))
}

pub fn io_reason(error: &std::io::Error) -> String {
    use std::io::ErrorKind;
    match error.kind() {
        ErrorKind::NotFound => "no such socket".to_owned(),
        ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        ErrorKind::PermissionDenied if error.raw_os_error().is_some() => "permission denied".to_owned(),
        ErrorKind::TimedOut => "no answer in time".to_owned(),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Error, ErrorKind};

    use super::*;

    fn shown(server: Option<&str>, data: Option<&str>) -> Vec<String> {
        candidate_servers(server, data.map(Path::new)).unwrap_or_default().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn explicit_server_is_the_only_candidate() {
        assert_eq!(shown(Some("http://10.0.0.1:7070/"), Some("/data")), ["http://10.0.0.1:7070"]);
        assert_eq!(shown(Some("unix:/run/api.sock"), None), ["unix:/run/api.sock"]);
        assert_eq!(shown(Some("localhost:7070"), None), ["http://localhost:7070"]);
        assert_eq!(shown(None, Some("/data")), ["unix:/data/api.sock"]);
        assert_eq!(shown(None, None), ["unix:./.shoal/api.sock", "unix:/var/lib/shoal/api.sock", "http://127.0.0.1:7070"]);
        for wrong in ["https://a:1", "ftp://a", "http://", "http://a:1/b c"] {
            assert!(parse_server(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn reports_socket_of_another_user() {
        let dial = |address: &Server| match address {
            Server::Socket(path) if path.starts_with(SYSTEM_DATA_DIRECTORY) => Err(Error::from(ErrorKind::PermissionDenied)),
            Server::Socket(_) | Server::Local(LocalServer::Socket(_)) => Err(Error::from(ErrorKind::NotFound)),
            Server::Http(_) | Server::Https(..) | Server::Local(_) => Err::<(), _>(Error::from(ErrorKind::ConnectionRefused)),
        };
        let failure = first_reachable(candidate_servers(None, None).unwrap_or_default(), dial).expect_err("no server answers");
        assert_eq!(failure.exit as u8, 7);
        let message = failure.render(false);
        assert!(message.contains("unix:/var/lib/shoal/api.sock belongs to another user") && message.contains("sudo"), "{message}");
        assert!(message.contains("need a token: `shoal login URL`"), "{message}");
        let failure = first_reachable(candidate_servers(None, None).unwrap_or_default(), |address| match address {
            Server::Local(LocalServer::Socket(_)) => Err::<(), _>(Error::new(ErrorKind::PermissionDenied, "user 7 runs it")),
            _ => Err(Error::from(ErrorKind::ConnectionRefused)),
        });
        let message = failure.expect_err("it belongs to another user").render(false);
        assert!(
            message.contains("./.shoal/api.sock belongs to another user, and was not named explicitly") && message.contains("--server"),
            "{message}"
        );
    }

    #[test]
    fn reports_project_whose_node_does_not_run() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let here = directory.path().join(DEV_DATA_DIRECTORY);
        let own = Server::Local(LocalServer::Socket(here.join(API_SOCKET)));
        let port = Server::Local(LocalServer::Http(DEFAULT_API.to_owned()));
        let all = [own.clone(), port.clone()];
        assert_eq!(skipped_project(&all, &port), None, "there is no project here");
        std::fs::create_dir(&here).expect("made");
        assert_eq!(skipped_project(&all, &port), Some(here.as_path()));
        assert_eq!(skipped_project(&all, &own), None, "its own node answers");
        assert_eq!(skipped_project(std::slice::from_ref(&port), &port), None, "the server was named");
        let refused = other_project_failure(Path::new("./.shoal"), &port);
        assert_eq!(refused.exit as u8, 10);
        let message = refused.render(false);
        assert!(message.contains("the node of ./.shoal is not running") && message.contains("--server http://127.0.0.1:7070"), "{message}");
    }

    #[test]
    fn finds_project_from_subdirectories() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = directory.path();
        let deep = root.join("site/css");
        std::fs::create_dir_all(&deep).expect("made");
        assert_eq!(find_parent_project(&deep, Some(root)), None);
        let data = root.join(DEV_DATA_DIRECTORY);
        std::fs::create_dir(&data).expect("made");
        assert_eq!(find_parent_project(&deep, None), Some(data));
        assert_eq!(find_parent_project(&deep, Some(root)), None, "the home directory is not a project");
        assert_eq!(find_parent_project(root, None), None, "it is in the working directory");
        std::fs::create_dir(deep.join(DEV_DATA_DIRECTORY)).expect("made");
        assert_eq!(find_parent_project(&deep, None), None, "the nearest project is used");
    }

    #[test]
    fn connects_to_first_reachable_server() {
        let all = candidate_servers(None, None).unwrap_or_default();
        let found = first_reachable(all.clone(), |address| match address {
            Server::Local(LocalServer::Http(_)) => Ok(7),
            _ => Err(Error::from(ErrorKind::NotFound)),
        });
        assert_eq!(found.ok(), Some((Server::Local(LocalServer::Http(DEFAULT_API.to_owned())), 7)));
        let failure = first_reachable(all, |_| Err::<(), _>(Error::from(ErrorKind::ConnectionRefused))).expect_err("no server answers");
        assert_eq!(failure.exit as u8, 10);
        let message = failure.render(false);
        assert!(message.contains("./.shoal/api.sock (connection refused)") && message.contains("http://127.0.0.1:7070"), "{message}");
    }
}
