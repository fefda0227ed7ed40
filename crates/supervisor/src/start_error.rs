//! Why a node does not start: each error with its code and remedy.

use std::{io, net::SocketAddr, path::PathBuf};

use bootstrap::founding::membership_check::MembershipProblem;
use model::{Code, problem::Problem};
use rustix::io::Errno;

use crate::operation::Operation;

/// A node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another process has the address.
    #[error("cannot listen on {address} for {flag}: the port is in use{}", owner.as_ref().map(|owner| format!(" by {owner}")).unwrap_or_default())]
    PortInUse {
        address: SocketAddr,
        flag: &'static str,
        /// The owner of the port, if known: `nginx (process 812)`.
        owner: Option<String>,
    },
    /// The address cannot be bound for another reason.
    #[error("cannot listen on {address} for {flag}{}", bind_cause(source))]
    Bind { address: SocketAddr, flag: &'static str, source: io::Error },
    /// Another server uses the directory.
    #[error("cannot use the data directory {}: {} uses it", path.display(), holder.map_or("another server".to_owned(), |pid| format!("the server with process id {pid}")))]
    Locked {
        path: PathBuf,
        /// Its process id.
        holder: Option<u32>,
    },
    /// Children of an earlier supervisor still run.
    #[error("cannot use the data directory {}: processes of an earlier server have not ended within {waited_seconds} s", path.display())]
    Orphans { path: PathBuf, waited_seconds: u64 },
    /// The directory belongs to another program.
    #[error("cannot use {} as the data directory: shoal did not create it, and it contains `{found}`", path.display())]
    Foreign {
        path: PathBuf,
        /// The name of a file in it.
        found: String,
    },
    /// The directory has another format version.
    #[error("cannot use the data directory {}: its format is `{found}`, this program knows `{known}`", path.display())]
    Format {
        path: PathBuf,
        /// The version in it, or what is there instead.
        found: String,
        /// The version of this program.
        known: &'static str,
    },
    /// An operation on the directory was interrupted or has failed.
    #[error("cannot use the data directory {}: it contains an unfinished {}", path.display(), operation.name())]
    Unfinished { path: PathBuf, operation: Operation },
    /// The directory has the data of a cluster, but no membership.
    #[error("cannot create a cluster in {}: it contains `{found}` of an earlier cluster, but no `node.json`", path.display())]
    Leftover { path: PathBuf, found: &'static str },
    /// The node cannot join the cluster.
    #[error("cannot join the cluster{}: {why}", if address.is_empty() { String::new() } else { format!(" at {address}") })]
    Join { address: String, why: String, remedy: String },
    /// The node cannot form a cluster.
    #[error(transparent)]
    Form(#[from] bootstrap::formation::FormationError),
    /// The node is bound to a cluster in formation, and its options do not name it.
    #[error(
        "cannot create a cluster: this data directory is bound to a cluster that is being formed with other servers, whose CA is {authority}"
    )]
    Bound { authority: transport::AuthorityDigest },
    /// The options ask for another cluster than the one of the data directory.
    #[error("cannot use {flags} with the data directory {}: {why}", path.display())]
    Contradiction { flags: String, path: PathBuf, why: String },
    /// The identity of the node cannot be created, read or written.
    #[error("cannot use the identity of this node: {why}")]
    Identity { why: String, remedy: &'static str },
    /// The node cannot continue as a member of its cluster.
    #[error("cannot start server `{name}`: {unfit}")]
    Unfit { name: String, unfit: MembershipProblem },
    /// The node was removed while it ran.
    #[error("node `{name}` has stopped: {unfit}")]
    Removed { name: String, unfit: MembershipProblem },
    /// A snapshot cannot be restored.
    #[error("cannot restore {}: {why}", path.display())]
    Restore { path: PathBuf, why: String, remedy: &'static str },
    /// The cluster cannot be recovered from this directory.
    #[error("cannot recover the cluster from {}: {why}", path.display())]
    Recover { path: PathBuf, why: String, remedy: &'static str },
    /// A limit of the system is too low.
    #[error("cannot start the worker: it needs {needs} {what}, the system allows {allows}")]
    SystemLimit {
        /// `memory maps` or `open files`.
        what: &'static str,
        /// The need of the smallest worker.
        needs: u64,
        allows: u64,
        /// The command or setting that raises it.
        remedy: &'static str,
    },
    #[error("cannot use the data directory {}: {free_bytes} bytes are free on its file system", path.display())]
    DiskFull { path: PathBuf, free_bytes: u64 },
    /// A file or directory cannot be created or used.
    #[error("cannot {attempt} {}", path.display())]
    File {
        /// `make`, `read`, …
        attempt: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// No certificate in the directory is usable.
    #[error(transparent)]
    Certificates(#[from] certificates::UnusableDirectory),
    /// A network of `--trusted-proxies` is invalid.
    #[error("`{text}` in --trusted-proxies is not a network")]
    Network { text: String },
    /// A host for other nodes, or of another node, is invalid.
    #[error("`{text}` of {flag} is not HOST or HOST:PORT; write an IPv6 address in brackets")]
    Host { flag: &'static str, text: String },
    /// A child exited repeatedly before it was ready.
    #[error("the {role} exited {times} times before it was ready, the last time with {status}")]
    ChildFails {
        /// `control plane` or `worker`.
        role: &'static str,
        times: u32,
        status: String,
    },
    /// The start timeout is over.
    #[error("the node was not ready within {waited_seconds} s: {what} did not answer")]
    NotReady {
        /// What did not answer.
        what: &'static str,
        waited_seconds: u64,
    },
}

impl StartError {
    /// Whether the file system has no file owners.
    pub fn is_chown_unsupported(&self) -> bool {
        let Self::File { source, .. } = self else { return false };
        matches!(Errno::from_io_error(source), Some(Errno::PERM | Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS))
    }

    /// An error with keys or certificates.
    pub fn identity(error: impl std::error::Error) -> Self {
        let remedy = "the files are control/identity and worker/identity in the data directory: restore them from a backup, or join again with an empty data directory";
        Self::Identity { why: model::problem::chain(&error), remedy }
    }

    /// The error code; none for system errors without a page.
    pub fn code(&self) -> Option<Code> {
        Some(match self {
            Self::PortInUse { .. } => Code::E0601,
            Self::Locked { .. } | Self::Orphans { .. } => Code::E0602,
            Self::Format { .. } | Self::Foreign { .. } | Self::Leftover { .. } => Code::E0603,
            Self::Unfinished { operation, .. } => operation.code(),
            Self::Join { .. } | Self::Identity { .. } => Code::E0609,
            Self::Form(error) => error.code()?,
            Self::Bound { .. } | Self::Contradiction { .. } => Code::E0621,
            Self::SystemLimit { .. } => Code::E0606,
            Self::DiskFull { .. } => Code::E0607,
            Self::Certificates(_) => Code::E0608,
            Self::Unfit { .. } | Self::Removed { .. } => Code::E0611,
            Self::Restore { .. } => Code::E0612,
            Self::Recover { .. } => Code::E0613,
            Self::ChildFails { .. } | Self::NotReady { .. } => Code::E0617,
            Self::Bind { .. } | Self::File { .. } | Self::Network { .. } | Self::Host { .. } => return None,
        })
    }

    /// The error for the command line, with its help; none without a code.
    pub fn problem(&self) -> Option<Problem> {
        let help = match self {
            Self::PortInUse { address, flag, .. } => {
                format!("stop the other process, or choose another port with   {flag} {}:0", address.ip())
            }
            Self::Locked { .. } => "stop that server first, or give this server a directory of its own with   --data-dir DIR".to_owned(),
            Self::Orphans { .. } => "they hold the file `children.lock`;   fuser -v DIR/children.lock   names them".to_owned(),
            Self::Format { .. } => "use the version of shoal that wrote it, or an empty directory".to_owned(),
            Self::Foreign { .. } => "name an empty or new directory with   --data-dir DIR".to_owned(),
            Self::Unfinished { operation, .. } => operation.remedy().to_owned(),
            Self::Leftover { .. } => {
                "repeat an interrupted join; to restore a snapshot or create a cluster, use an empty directory".to_owned()
            }
            Self::Join { remedy, .. } => remedy.clone(),
            Self::Form(error) => error.help(),
            Self::Bound { .. } => {
                "start it with --expect, --peers and --token-file as before, or give it an empty directory with   --data-dir DIR".to_owned()
            }
            Self::Contradiction { flags, path, .. } => format!(
                "to keep this cluster, omit {flags}; other machines can join it. To abandon it with all its apps and data, stop the \
                 node, run   mv {0} {0}.alone   and start it again",
                path.display()
            ),
            Self::Unfit { name, unfit } | Self::Removed { name, unfit } => remedy(name, unfit),
            Self::Identity { remedy, .. }
            | Self::Restore { remedy, .. }
            | Self::Recover { remedy, .. }
            | Self::SystemLimit { remedy, .. } => (*remedy).to_owned(),
            Self::DiskFull { .. } => "free some space, or give it another directory with   --data-dir DIR".to_owned(),
            Self::ChildFails { .. } | Self::NotReady { .. } => "the log above shows the error".to_owned(),
            Self::Certificates(_) => {
                "add certificates and keys that this user can read: NAME.crt and NAME.key, or NAME/tls.crt and NAME/tls.key (PEM)"
                    .to_owned()
            }
            _ => return None,
        };
        Some(Problem::new(self.code()?, self.to_string()).help(help))
    }
}

/// Converts the error to the type that the command line prints with its help.
pub fn to_problem(error: StartError) -> anyhow::Error {
    match error.problem() {
        Some(problem) => anyhow::Error::new(problem),
        None => anyhow::Error::new(error),
    }
}

/// The usual cause of an error that the system describes in its own terms; may be empty.
fn bind_cause(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrNotAvailable => ": no network interface of this machine has this address (see `ip address`)",
        io::ErrorKind::PermissionDenied => ": a port below 1024 requires root or the capability CAP_NET_BIND_SERVICE",
        _ => "",
    }
}

/// How a node without a valid membership joins again.
fn remedy(name: &str, unfit: &MembershipProblem) -> String {
    let again = "join again under a new id: start it with   --join HOST --token-file FILE --replace";
    match unfit {
        MembershipProblem::Removed { .. } => format!(
            "delete its data directory, which has the secrets of the cluster if it was a server; or, to let it come back, {again} {name}"
        ),
        MembershipProblem::Clone { .. } => {
            "to add this machine, delete its data directory and join under another name; to move the server, stop the original first"
                .to_owned()
        }
        MembershipProblem::LogTooOld { .. } | MembershipProblem::Barred { .. } => format!(
            "{again} {name}   (the old logs are kept in control/log.before and control/storage.before); \
             if no majority of the servers is intact, run   shoal recover   on the server with the newest data"
        ),
        MembershipProblem::GroupReplaced { .. } => {
            format!("{again} {name}   (the old log is kept in control/log.before)")
        }
    }
}
