//! `shoal snapshot`: saves the cluster state to a file or to S3, and restores a data directory from it.

mod bucket;
mod bucket_artifacts;
pub mod cluster_key;
mod credentials;
mod destination;
mod source;

use std::path::{Path, PathBuf};

use api::{
    client::{Client, Download},
    v1::{ProviderView, SnapshotQuery},
};
use clap::{Args, Subcommand};
use cli::{
    failure::{Exit, Failure, Outcome},
    input::{confirm::require_confirmation, manifests::shell_quoted},
    output::views::bytes,
    progress_bar::ProgressBar,
    reconnect, s3,
    session::{self, Session},
};
use model::{Code, id::Name, problem::Problem};
use supervisor::{RestoreOptions, Restored};
use tokio::{runtime::Handle, task::block_in_place};

use self::{
    bucket::BucketDestination,
    credentials::Credentials,
    destination::{Destination, Piece, SavedSnapshot},
};

/// A drill may run beside a node, which has the default ports.
const DRILL_ADDRESSES: &str = " --http 127.0.0.1:8180 --api 127.0.0.1:0 --peer 127.0.0.1:0 --mesh 127.0.0.1:0 --metrics 127.0.0.1:0";

#[derive(Debug, Args)]
pub struct SnapshotArgs {
    #[command(subcommand)]
    what: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Save the cluster state and its artifacts to a file, which is not encrypted, or to S3, encrypted with the cluster key.
    Save {
        /// The file or named pipe to write, `-` for standard output, or s3://BUCKET/NAME (configured by the AWS_* variables).
        file: PathBuf,
        /// Has no effect: artifacts are always included. Accepted so that a scheduled backup does not stop.
        #[arg(long, hide = true)]
        with_artifacts: bool,
        /// Include the cluster key, which decrypts the secrets in the file. Only on a server, and not for S3.
        #[arg(long)]
        with_keys: bool,
        /// The exported cluster key, to save to S3 from a machine that is not a server.
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        /// Overwrite an existing file without asking.
        #[arg(short, long)]
        yes: bool,
    },
    /// Create the data directory of a new cluster with one server from a snapshot; start it with `shoal server` afterwards.
    Restore {
        /// The file, or s3://BUCKET/NAME. A URL that ends with a slash lists the newest objects instead.
        file: PathBuf,
        /// The exported cluster key, or a copy of a server's control/cluster.key. Not needed for a file saved with --with-keys.
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        /// Reject a snapshot without artifacts. Artifacts in the snapshot are always restored.
        #[arg(long)]
        with_artifacts: bool,
        /// Restore a backup from S3 although some of its artifacts are gone. Their apps must be applied again.
        #[arg(long, conflicts_with = "with_artifacts")]
        skip_missing_artifacts: bool,
        /// Whether the API tokens, API keys and login rules of the snapshot stay valid [default: ask; keep in a drill].
        #[arg(long, value_name = "keep|revoke", hide_possible_values = true)]
        credentials: Option<Credentials>,
        /// Test the snapshot while its cluster runs: components get no egress, so they cannot reach production databases or services.
        #[arg(long)]
        drill: bool,
    },
    /// Export the cluster key, which is required to restore a snapshot. Only on a server.
    ExportKey {
        /// The file to create, or `-` for standard output.
        file: PathBuf,
    },
}

pub async fn run(args: SnapshotArgs, session: &Session) -> Outcome {
    match args.what {
        SnapshotCommand::Save { file, with_artifacts: _, with_keys, key_file, yes } => {
            let query = SnapshotQuery { artifacts: true, keys: with_keys };
            match s3::url(&file) {
                Some(url) => save_to_bucket(url, query, key_file.as_deref(), session).await,
                None if key_file.is_some() => {
                    Err(Failure::usage("--key-file applies only to s3:// URLs", "omit it; a local file is not encrypted"))
                }
                None => save_to_file(&file, query, yes, session).await,
            }
        }
        SnapshotCommand::ExportKey { file } => cluster_key::export(&file, session).await,
        SnapshotCommand::Restore { file, key_file, with_artifacts, skip_missing_artifacts, credentials, drill } => {
            let credentials = credentials.or(drill.then_some(Credentials::Keep));
            restore(
                &file,
                &RestoreOptions {
                    key: key_file.as_deref(),
                    with_artifacts,
                    skips_missing_artifacts: skip_missing_artifacts,
                    is_drill: drill,
                },
                credentials,
                session,
            )
        }
    }
}

async fn save_to_bucket(url: &str, query: SnapshotQuery, key_file: Option<&Path>, session: &Session) -> Outcome {
    if query.keys {
        return Err(Failure::usage("--with-keys cannot be used with S3: the cluster key is never uploaded", cluster_key::EXPORT_HELP));
    }
    let key = cluster_key::for_backup(key_file, session).await?;
    let destination = block_in_place(|| BucketDestination::open(url, key))?;
    let mut download = reconnect::open_stream(session, async |client| client.snapshot(&query).await).await?;
    // It would be listed as the newest backup, ahead of current backups from other servers.
    if let Some(stale) = download.stale() {
        let message = format!("{url} was not saved: no leader has confirmed the state of {}", stale.node);
        return Err(Failure::new(Exit::Unreachable, message, "retry when the cluster has a leader, or save to a local file"));
    }
    let saved = block_in_place(|| destination.save(&session.terminal, pieces(&mut download, session)))?;
    report_saved(url, &saved, key_file.is_some(), &download, session).await?;
    session.terminal.hint("it is encrypted with the cluster key, and was read back and verified");
    Ok(Exit::Done)
}

async fn save_to_file(file: &Path, query: SnapshotQuery, yes: bool, session: &Session) -> Outcome {
    // Before the download begins, because a named pipe waits for its reader.
    let destination = block_in_place(|| Destination::open(file))?;
    let is_stdout = matches!(destination, Destination::Stdout(_));
    session.terminal.divert(is_stdout);
    if matches!(&destination, Destination::File(path) if path.exists()) {
        require_confirmation(
            &session.terminal,
            yes,
            &format!("{} is not overwritten", file.display()),
            &format!("Overwrite {}?", file.display()),
        )?;
    }
    let mut download = reconnect::open_stream(session, async |client| client.snapshot(&query).await).await?;
    if let Some(stale) = download.stale().filter(|_| destination.has_contents()) {
        let message = format!(
            "{} is not overwritten: it may be newer than the state of {}, which no leader has confirmed",
            file.display(),
            stale.node
        );
        return Err(Failure::new(Exit::Error, message, "save to a new file, or from a server that has a leader"));
    }
    let saved = block_in_place(|| destination.save(file, pieces(&mut download, session)))?;
    let name = if is_stdout { "snapshot".to_owned() } else { file.display().to_string() };
    report_saved(&name, &saved, saved.about.with_keys, &download, session).await?;
    if saved.about.format == bootstrap::backup::FORMAT_WITH_STORES {
        session
            .terminal
            .hint("it contains the data of all stores, queues and volumes without a provider, not encrypted: restrict access to the file");
    }
    session.terminal.hint(if saved.about.with_keys {
        "it contains the key of the cluster, which decrypts all secrets and signs certificates: protect the file"
    } else {
        "restoring it requires the exported cluster key: store the two separately"
    });
    Ok(Exit::Done)
}

/// Returns the next piece for the size so far, and shows the progress until it is dropped.
fn pieces(download: &mut Download, session: &Session) -> impl FnMut(u64) -> Piece {
    let bar = ProgressBar::new(&session.terminal, "saving the snapshot");
    move |size| {
        bar.set(size, download.size());
        Ok(Handle::current().block_on(download.next())?.map(Vec::from))
    }
}

/// Reports a verified snapshot to the user. It counts as a backup only if it is current, and can restore a serving cluster without the servers.
async fn report_saved(
    name: &str,
    saved: &SavedSnapshot,
    has_key_copy: bool,
    download: &Download,
    session: &Session,
) -> Result<(), Failure> {
    let (SavedSnapshot { size, about }, client) = (saved, session.client().await?);
    let artifacts = about.artifacts.unwrap_or(0);
    session.terminal.print(format!(
        "{name} saved: {}, {artifacts} artifacts, entry {}, state {}",
        bytes(*size),
        about.index,
        about.state_hash
    ));
    if about.format == bootstrap::backup::FORMAT_WITH_STORES {
        warn_of_omitted_data(client, session).await;
    }
    if let Some(stale) = download.stale() {
        session.terminal.eprint(format!(
            "warning: no leader confirmed this snapshot, so it may lack recent changes: it comes from {}, which last heard from a leader {} s ago",
            stale.node,
            stale.silence.as_secs()
        ));
    }
    let incomplete = |why: String, help: &str| {
        let problem = Problem::new(Code::E0623, format!("{name} cannot be restored after the loss of the servers: {why}"));
        // The timer does not retry after this exit code.
        Failure { exit: Exit::Failed, ..Failure::from_problem(problem.help(help)) }
    };
    if !has_key_copy && let Some(why) = cluster_key::risk_of_loss(client).await {
        return Err(incomplete(why, cluster_key::EXPORT_HELP));
    }
    if !about.missing.is_empty() {
        let list: Vec<String> = about.missing.iter().map(ToString::to_string).collect();
        return Err(incomplete(
            format!("no server has these artifacts of apps: {}", list.join(", ")),
            "apply those apps again, and then save again",
        ));
    }
    if download.stale().is_none() {
        // After a failure the metric is too old, which is the safe side.
        let _ = client.note_snapshot_saved().await;
    }
    Ok(())
}

/// Names the Stores, Queues and Volumes with a provider.
async fn warn_of_omitted_data(client: &Client, session: &Session) {
    let (stores, queues, volumes) = tokio::join!(client.stores(None), client.queues(None), client.volumes(None));
    let omitted = |namespace: &Name, name: &Name, provider: &Option<ProviderView>| provider.as_ref().map(|_| format!("{namespace}/{name}"));
    let lists: [(&str, Result<Vec<String>, _>); 3] = [
        ("keys of stores", stores.map(|list| list.items.iter().filter_map(|it| omitted(&it.namespace, &it.name, &it.provider)).collect())),
        (
            "messages of queues",
            queues.map(|list| list.items.iter().filter_map(|it| omitted(&it.namespace, &it.name, &it.provider)).collect()),
        ),
        (
            "files of volumes",
            volumes.map(|list| list.items.iter().filter_map(|it| omitted(&it.namespace, &it.name, &it.provider)).collect()),
        ),
    ];
    for (data, list) in lists {
        let detail = match list {
            Ok(names) if names.is_empty() => continue,
            Ok(names) => format!("back up their databases: {}", names.join(", ")),
            Err(error) => format!("cannot check whether there are any: {error}"),
        };
        session.terminal.eprint(format!("warning: the {data} with a provider are not in it; {detail}"));
    }
}

fn restore(file: &Path, terms: &RestoreOptions<'_>, given: Option<Credentials>, session: &Session) -> Outcome {
    let Some(data) = session::data_directory(&session.globals) else {
        return Err(Failure::usage("no data directory is named", "name an empty one:   --data-dir DIR"));
    };
    let bar = ProgressBar::new(&session.terminal, "restoring the snapshot");
    let restored =
        block_in_place(|| source::restore(file, &data, terms, bar, &|found| credentials::decide(found, given, &session.terminal)))?;
    let Restored { info: about, state_hash, artifacts, missing, nodes, messages, provided, autoscaled, authority, .. } = restored;
    session.terminal.print(format!("{} restored: entry {}, state {state_hash}, {artifacts} artifacts", data.display(), about.index));
    if !missing.is_empty() {
        let count = missing.len();
        session.terminal.eprint(format!("warning: {count} artifacts of apps are not in the file: apply those apps again"));
    }
    session.terminal.eprint(format!(
        "it is a new cluster with the CA {authority}: the nodes ({nodes}) and join tokens of the original cluster are not in it"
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
        session.terminal.eprint(format!("the data of stores, queues and volumes with a provider ({provided}) is not in the file: {until}"));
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
