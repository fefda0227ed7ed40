//! `shoal volume`: lists Volumes and their files, and copies files in and out.

mod archive;
mod download;
mod location;
mod mounts;
mod replacement;
mod sqlite_files;
mod transfer;
mod upload;

use std::path::PathBuf;

use api::time::Time;
use clap::{Args, Subcommand};
use model::id::Timestamp;
use serde::Serialize;
use volume::{Contents, Metadata, STAGING};

use self::location::Location;
use crate::{
    commands::output_args::ListOutputArgs,
    failure::{Failure, Outcome},
    output::{
        age,
        format::{Listing, values},
        sanitize::sanitize_line,
        table::Table,
        volumes as views,
    },
    session::Session,
};

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct VolumeArgs {
    #[command(subcommand)]
    what: VolumeCommand,
}

const EXAMPLES: &str = "A Volume is created by `shoal apply`; `shoal explain volume` shows its fields.
A path in a Volume starts with a key of `volume.paths`, and not with the path that the program sees.

Examples:
  shoal volume ls                                  all Volumes, and how full they are
  shoal volume ls notes:/data                      files
  shoal volume cp notes:/data/db.sqlite3 .         a consistent copy, while the app runs
  shoal volume cp db.sqlite3 notes:/data           stops the app during the upload
  shoal volume export notes notes.tar.gz
  shoal volume import notes notes.tar.gz --replace";

#[derive(Debug, Subcommand)]
enum VolumeCommand {
    /// List Volumes, or the files in a Volume.
    #[command(visible_alias = "list")]
    Ls {
        /// Lists all files below this path [default: the Volumes].
        #[arg(value_name = "VOLUME[:PATH]")]
        target: Option<String>,
        #[command(flatten)]
        output: ListOutputArgs,
    },
    /// Copy a file or a directory to or from a Volume. The app is stopped during a copy to its Volume.
    #[command(visible_alias = "copy")]
    Cp {
        /// A local path, or VOLUME:PATH.
        source: String,
        /// VOLUME:PATH, or a local path. If it is a directory, the source is copied into it. The source `DIR/.` becomes that directory, unless a file would be lost.
        destination: String,
        /// Replace the file or the whole directory if it exists. A file never replaces a directory, nor the reverse.
        #[arg(long)]
        replace: bool,
        /// Stop the app during a copy from its Volume, if it writes faster than the copy proceeds.
        #[arg(long)]
        stop: bool,
    },
    /// Save all files as a tar archive, consistently and while the app runs.
    Export {
        volume: String,
        /// Compressed if it ends with .gz or .tgz. `-` is standard output.
        file: PathBuf,
        /// Replace the file if it exists.
        #[arg(long)]
        replace: bool,
        /// Stop the app during the export, if it writes faster than the export proceeds.
        #[arg(long)]
        stop: bool,
    },
    /// Fill a Volume from a tar archive, completely or not at all. The app is stopped meanwhile.
    Import {
        volume: String,
        /// A tar archive, which may be compressed with gzip. `-` is standard input.
        file: PathBuf,
        /// Replace the top-level directories that the archive has. The Volume needs room for the old and the new files.
        #[arg(long)]
        replace: bool,
    },
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FileView {
    path: String,
    directory: bool,
    bytes: u64,
    modified_at: Time,
}

impl VolumeArgs {
    pub fn is_non_mutating(&self) -> bool {
        match &self.what {
            VolumeCommand::Ls { .. } => true,
            VolumeCommand::Cp { source, stop, .. } => !stop && location::split(source).is_some(),
            VolumeCommand::Export { stop, .. } => !stop,
            VolumeCommand::Import { .. } => false,
        }
    }
}

pub async fn run(args: VolumeArgs, session: &Session) -> Outcome {
    match args.what {
        VolumeCommand::Ls { target: None, output } => {
            let volumes = session.client().await?.volumes(Some(&session.namespace())).await?.items;
            let names = volumes.iter().map(|volume| format!("volume/{}", volume.name)).collect();
            let listing = Listing { table: views::volumes(&volumes, output.shape()), objects: values(&volumes), names, single: false };
            output.print(&listing, "no Volumes; `shoal explain volume` shows how to declare a Volume", session)
        }
        VolumeCommand::Ls { target: Some(target), output } => {
            let (volume, path) = location::split(&target).unwrap_or((&target, ""));
            list_files(&Location::find(volume, path, session).await?, &output, session).await
        }
        VolumeCommand::Cp { source, destination, replace, stop } => match (location::split(&source), location::split(&destination)) {
            (Some((volume, path)), None) => {
                download::copy(&Location::find(volume, path, session).await?, destination.as_ref(), replace, stop, session).await
            }
            (None, Some((volume, path))) => {
                upload::copy(source.as_ref(), &Location::find(volume, path, session).await?, replace, session).await
            }
            _ => Err(Failure::usage(
                "exactly one of the two paths must have the form VOLUME:PATH",
                "start a local path that contains a colon with `./`",
            )),
        },
        VolumeCommand::Export { volume, file, replace, stop } => {
            download::export(&Location::find(&volume, "", session).await?, &file, replace, stop, session).await
        }
        VolumeCommand::Import { volume, file, replace } => {
            upload::import(&file, &Location::find(&volume, "", session).await?, replace, session).await
        }
    }
}

async fn list_files(location: &Location, output: &ListOutputArgs, session: &Session) -> Outcome {
    let snapshot = transfer::snapshot(location, Contents::Paths(&[]), false, session).await?;
    let top = snapshot.metadata(&location.path).map_err(|error| location.failure(&error))?;
    let entries = if top.is_directory { snapshot.walk(&top) } else { vec![(String::new(), top)] };
    let view = |(path, file): (String, Metadata)| FileView {
        path: format!("/{}", location::join(&location.path, &path)),
        directory: file.is_directory,
        bytes: file.size,
        modified_at: Time(Timestamp(age::millis(file.modified.duration_since(std::time::UNIX_EPOCH).unwrap_or_default()).0)),
    };
    let files: Vec<_> = entries.into_iter().map(view).collect();
    let mut table = Table::new(["path", "bytes", "age"]);
    for file in &files {
        let (suffix, bytes) = if file.directory { ("/", "-".to_owned()) } else { ("", file.bytes.to_string()) };
        table.row([sanitize_line(&format!("{}{suffix}", file.path)), bytes, age::age(file.modified_at.0, age::now())]);
    }
    let names = files.iter().map(|file| sanitize_line(&file.path)).collect();
    output.print(&Listing { table, objects: values(&files), names, single: false }, &format!("no files in {location}"), session)
}
