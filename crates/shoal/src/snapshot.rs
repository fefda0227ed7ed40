//! `shoal snapshot`: saves the cluster state to a file, and restores a data directory from it.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use api::{client::Download, v1::SnapshotQuery};
use atomic_file::AtomicFile;
use bootstrap::backup::{BackupError, BackupInfo, BackupReader};
use clap::{Args, Subcommand};
use cli::{
    failure::{Exit, Failure, Outcome, io_error_text},
    input::{confirm::require_confirmation, manifests::shell_quoted},
    output::views::bytes,
    reconnect,
    session::{self, Session},
    terminal::Terminal,
};
use model::{Code, problem::Problem};
use supervisor::{RestoreOptions, Restored};

/// A drill may run beside a node, which has the default ports.
const DRILL_ADDRESSES: &str = " --http 127.0.0.1:8180 --api 127.0.0.1:0 --peer 127.0.0.1:0 --mesh 127.0.0.1:0 --metrics 127.0.0.1:0";

#[derive(Debug, Args)]
pub struct SnapshotArgs {
    #[command(subcommand)]
    what: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Save the state of the cluster to a file. Protect the file like the cluster.
    Save {
        /// The file to write.
        file: PathBuf,
        /// Include the artifacts, so that an empty cluster can run the restored apps.
        #[arg(long)]
        with_artifacts: bool,
        /// Include the cluster's key, with which the file's secrets can be read. Only on a server's own machine.
        #[arg(long)]
        with_keys: bool,
        /// Overwrite an existing file without asking.
        #[arg(short, long)]
        yes: bool,
    },
    /// Create the data directory of a new cluster with one server from a file; start it with `shoal server` afterwards.
    Restore {
        /// The file.
        file: PathBuf,
        /// A copy of control/cluster.key from any server of that cluster; not needed for a file that was saved with
        /// --with-keys.
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        /// Reject a file without artifacts; existing ones are always restored.
        #[arg(long)]
        with_artifacts: bool,
        /// Test the file while its cluster runs: components get no egress, so they reach no database or service of it.
        #[arg(long)]
        drill: bool,
    },
}

pub async fn run(args: SnapshotArgs, session: &Session) -> Outcome {
    match args.what {
        SnapshotCommand::Save { file, with_artifacts, with_keys, yes } => {
            save_command(&file, SnapshotQuery { artifacts: with_artifacts, keys: with_keys }, yes, session).await
        }
        SnapshotCommand::Restore { file, key_file, with_artifacts, drill } => {
            restore(&file, &RestoreOptions { key: key_file.as_deref(), with_artifacts, is_drill: drill }, session)
        }
    }
}

async fn save_command(file: &Path, query: SnapshotQuery, yes: bool, session: &Session) -> Outcome {
    if file.exists() {
        require_confirmation(
            &session.terminal,
            yes,
            &format!("{} is not overwritten", file.display()),
            &format!("Overwrite {}?", file.display()),
        )?;
    }
    let mut download = reconnect::open_stream(session, async |client| client.snapshot(&query).await).await?;
    let SavedSnapshot { size, about } = save(&mut download, file, &session.terminal).await?;
    // Older servers lack the path. After any other failure the metric is too old, which is the safe side.
    let _ = session.client().await?.note_snapshot_saved().await;
    let artifacts = about.artifacts.map(|count| format!(", {count} artifacts")).unwrap_or_default();
    session.terminal.print(format!(
        "{} saved: {}{artifacts}, entry {}, state {}",
        file.display(),
        bytes(size),
        about.index,
        about.state_hash
    ));
    if !about.missing.is_empty() {
        let list: Vec<String> = about.missing.iter().map(ToString::to_string).collect();
        session
            .terminal
            .eprint(format!("warning: these artifacts of apps are on no server and therefore not in the file: {}", list.join(", ")));
    }
    if about.format == bootstrap::backup::FORMAT_WITH_STORES {
        session
            .terminal
            .hint("it contains the data of all stores and queues without a provider, not encrypted: protect the file like the data");
    }
    session.terminal.hint(if about.with_keys {
        "it contains the key of the cluster, which decrypts all secrets and signs certificates: protect the file"
    } else {
        "restoring it requires the key of the cluster: keep a copy of control/cluster.key of a server, apart from this file"
    });
    Ok(Exit::Done)
}

fn restore(file: &Path, terms: &RestoreOptions<'_>, session: &Session) -> Outcome {
    let Some(data) = session::data_directory(&session.globals) else {
        return Err(Failure::usage("no data directory is named", "name an empty one:   --data-dir DIR"));
    };
    session.terminal.live("restoring …");
    let restored = tokio::task::block_in_place(|| supervisor::restore(file, &data, terms))?;
    let Restored { info: about, state_hash, artifacts, missing, nodes, messages, provided, autoscaled, authority, .. } = restored;
    session.terminal.print(format!("{} restored: entry {}, state {state_hash}, {artifacts} artifacts", data.display(), about.index));
    if !missing.is_empty() {
        let count = missing.len();
        session.terminal.eprint(format!("warning: {count} artifacts of apps are not in the file: apply those apps again"));
    }
    session.terminal.eprint(format!(
        "it is a new cluster with the authority {authority}: the nodes ({nodes}) and join tokens of the saved one are not in it"
    ));
    if !autoscaled.is_empty() && !terms.is_drill {
        session.terminal.eprint(format!(
            "warning: `shoal node autoscale` will not remove these machines, so delete them yourself: {}",
            autoscaled.join(", ")
        ));
    }
    if let Some(notice) = first_start_notice(messages, terms.is_drill) {
        session.terminal.eprint(notice);
    }
    if provided > 0 {
        let until = if terms.is_drill {
            "a drill never reaches their databases"
        } else {
            "their databases refuse this cluster until   shoal store adopt"
        };
        session.terminal.eprint(format!("the data of stores and queues with a provider ({provided}) is not in the file: {until}"));
    }
    let beside = if terms.is_drill { DRILL_ADDRESSES } else { "" };
    session.terminal.hint(format!("next: shoal server --data-dir {}{beside}", shell_quoted(&data)));
    if !terms.is_drill {
        session.terminal.hint("then start the other machines with   --join HOST --token-file FILE --replace NAME   and a new join token");
    }
    Ok(Exit::Done)
}

/// What the components do once the server starts; the queues hold `messages`.
fn first_start_notice(messages: u64, is_drill: bool) -> Option<String> {
    let repeated = format!("queues hold {messages} messages, which are delivered again if they were handled after the snapshot");
    match (is_drill, messages) {
        (true, 0) => Some("it is a drill: components have no egress".to_owned()),
        (true, _) => Some(format!("it is a drill: components have no egress; {repeated}")),
        (false, 0) => None,
        (false, _) => Some(format!("warning: {repeated}; to test the file without egress, restore it with --drill")),
    }
}

#[derive(Debug, PartialEq, Eq)]
struct SavedSnapshot {
    size: u64,
    about: BackupInfo,
}

async fn save(download: &mut Download, file: &Path, terminal: &Terminal) -> Result<SavedSnapshot, Failure> {
    let mut partial = PartialFile::create(file)?;
    while let Some(piece) = download.next().await? {
        partial.write(&piece)?;
        let of = download.size().map(|size| format!(" of {}", bytes(size))).unwrap_or_default();
        terminal.live(&format!("saving … {}{of}", bytes(partial.size)));
    }
    partial.finish()
}

/// A temporary file next to the target; removed unless it is complete.
struct PartialFile {
    file: AtomicFile,
    size: u64,
}

impl PartialFile {
    fn create(target: &Path) -> Result<Self, Failure> {
        let file = AtomicFile::with_suffix(target, &format!(".{}.part", std::process::id()));
        Ok(Self { file: file.map_err(|error| write_failure(target, &error))?, size: 0 })
    }

    fn write(&mut self, piece: &[u8]) -> Result<(), Failure> {
        self.file.write_all(piece).map_err(|error| write_failure(self.file.target(), &error))?;
        self.size += piece.len() as u64;
        Ok(())
    }

    /// Verifies the file, flushes it and renames it to the target.
    fn finish(self) -> Result<SavedSnapshot, Failure> {
        let about = verify(self.file.temporary_path()).map_err(|error| {
            let problem = Problem::new(Code::E0612, format!("the snapshot is incomplete: {error}"));
            Failure::from_problem(problem.help("try again; nothing was saved"))
        })?;
        let target = self.file.target().to_owned();
        self.file.commit().map_err(|error| write_failure(&target, &error))?;
        Ok(SavedSnapshot { size: self.size, about })
    }
}

/// Reads the whole file and verifies its checksums.
fn verify(path: &Path) -> Result<BackupInfo, BackupError> {
    let mut reader = BackupReader::open(fs::File::open(path)?)?;
    while reader.next_part()?.is_some() {}
    Ok(reader.about().clone())
}

fn write_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Error, format!("cannot write {}: {}", path.display(), io_error_text(error)), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saves_complete_snapshot_or_none() {
        let directory = tempfile::tempdir().expect("a directory");
        let names = || fs::read_dir(directory.path()).expect("readable").count();
        let target = directory.path().join("state.snapshot");
        let about = BackupInfo {
            format: bootstrap::backup::FORMAT,
            cluster: "c".into(),
            index: 7,
            state_hash: model::id::Digest::of(b"state"),
            saved_at: 1,
            release: "0.1.0".into(),
            artifacts: None,
            missing: Vec::new(),
            with_keys: false,
        };
        let mut writer = bootstrap::backup::BackupWriter::begin(Vec::new(), &about).expect("written to memory");
        writer.part(&bootstrap::backup::PartKind::State, b"state".as_slice()).expect("written to memory");
        let file = writer.finish().expect("written to memory");
        let written = |bytes: &[u8]| {
            let mut partial = PartialFile::create(&target).expect("created");
            partial.write(&bytes[..9]).and_then(|()| partial.write(&bytes[9..])).expect("written");
            partial
        };
        drop(written(&file));
        assert_eq!(names(), 0, "an interrupted download leaves no file");
        let torn = written(&file[..file.len() - 1]).finish().expect_err("incomplete");
        assert!(torn.render(false).starts_with("error[E0612]") && names() == 0, "{}", torn.render(false));
        assert_eq!(written(&file).finish().expect("complete"), SavedSnapshot { size: file.len() as u64, about });
        assert_eq!((fs::read(&target).expect("there"), names()), (file, 1));
        let mode = std::os::unix::fs::MetadataExt::mode(&fs::metadata(&target).expect("there"));
        assert_eq!(mode & 0o777, 0o600);
    }
}
