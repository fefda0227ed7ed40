//! Finds and exports the cluster key. The key is read from a file, and never requested over the network.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use api::client::{Client, Server};
use cli::{
    failure::{Exit, Failure, Outcome, io_error_text},
    session::{Session, error_chain},
};
use transport::ClusterKey;

pub const EXPORT_HELP: &str = "on a server, run   shoal snapshot export-key FILE   and store the file outside the cluster and the bucket";

const ON_SERVER_HELP: &str = "run the command on a server, as root or as the server's user, with   --data-dir DIR";

/// `shoal snapshot export-key`.
pub(super) async fn export(file: &Path, session: &Session) -> Outcome {
    if cli::s3::url(file).is_some() {
        return Err(Failure::usage("the cluster key is never uploaded", "name a local file, or `-` for standard output"));
    }
    let client = session.client().await?;
    let source = local_file(client).ok_or_else(|| Failure::usage("the cluster key can only be exported on a server", ON_SERVER_HELP))?;
    let id = read(&source, ON_SERVER_HELP)?.id();
    let failed = |error| Failure::new(Exit::Error, format!("cannot export the key to {}: {}", file.display(), io_error_text(&error)), "");
    let text = fs::read(&source).map_err(failed)?;
    if file == Path::new("-") {
        io::stdout().write_all(&text).and_then(|()| io::stdout().flush()).map_err(failed)?;
    } else if !(file.is_file() && ClusterKey::read(file).is_ok_and(|existing| existing.id() == id)) {
        write_new(file, &text).map_err(failed)?;
    }
    if let Err(error) = client.record_key_export().await {
        let reason = error_chain(&error);
        let message = format!("the key was written, but the cluster did not record the export, so backups will still fail: {reason}");
        return Err(Failure::new(Exit::from_error_code(error.code()), message, "run the command again when the cluster has a leader"));
    }
    session.terminal.eprint(format!("cluster key {id} exported"));
    session
        .terminal
        .hint("it decrypts all backups and secrets: store it outside the cluster and the bucket, for example in a password manager");
    Ok(Exit::Done)
}

/// An existing file may be the only copy of another cluster's key.
fn write_new(path: &Path, text: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text).and_then(|()| file.sync_all()).inspect_err(|_| drop(fs::remove_file(path)))
}

/// The key for a new backup. A backup that was encrypted with another cluster's key could not be restored.
pub(super) async fn for_backup(key_file: Option<&Path>, session: &Session) -> Result<ClusterKey, Failure> {
    let client = session.client().await?;
    let help = format!("add   --key-file FILE   with the exported key, or {ON_SERVER_HELP}");
    let path = key_file.map(Path::to_owned).or_else(|| local_file(client));
    let path = path.ok_or_else(|| Failure::usage("a snapshot in S3 is encrypted, which requires the cluster key", &help))?;
    let key = read(&path, &help)?;
    match client.key_status().await {
        Ok(status) if status.key_id != key.id().to_string() => {
            let message = format!("{} contains key {}, but this cluster has key {}", path.display(), key.id(), status.key_id);
            return Err(Failure::new(Exit::Error, message, EXPORT_HELP));
        }
        Err(error) if key_file.is_some() => {
            let message = format!("cannot verify that {} is the key of this cluster: {}", path.display(), error_chain(&error));
            return Err(Failure::new(Exit::from_error_code(error.code()), message, format!("omit --key-file, and {ON_SERVER_HELP}")));
        }
        // A server's own key needs no verification.
        Ok(_) | Err(_) => {}
    }
    Ok(key)
}

/// Why the key would be lost with the servers. None if it has been exported.
pub(super) async fn risk_of_loss(client: &Client) -> Option<String> {
    match client.key_status().await {
        Ok(status) => (!status.exported).then(|| "the cluster key has not been exported".to_owned()),
        Err(error) => Some(format!("it is unknown whether the cluster key has been exported: {}", error_chain(&error))),
    }
}

pub(super) fn read(path: &Path, help: &str) -> Result<ClusterKey, Failure> {
    ClusterKey::read(path).map_err(|error| Failure::new(Exit::Error, error_chain(&error), help))
}

/// The key file of the server whose socket `client` uses.
fn local_file(client: &Client) -> Option<PathBuf> {
    let Server::Socket(socket) = client.server() else { return None };
    Some(socket.with_file_name("control").join("cluster.key"))
}
