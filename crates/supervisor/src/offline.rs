//! Commands for the data directory of a server that does not run: restoring a snapshot into it, and recovering the
//! cluster from it. Owns the lock and the checks.

use std::{fs, io::Read, path::Path};

use bootstrap::founding::{
    recovery::{Recovery, SurvivingServer, SurvivorError},
    restore::{self, RestoreError, RestoreOptions, Restored},
};
use model::problem::chain;

use crate::{
    data_directory::{DataDirectory, check_space, first_unknown_entry},
    membership::enrollment::Enrollment,
    start_error::{StartError, to_problem},
};

/// Files of a data directory that was opened but never used.
const INITIAL_FILES: [&str; 3] = ["lock", "format", "children.lock"];

/// Restores the snapshot in `from` into the data directory `data`, which is created when it is missing. `file` names it in errors.
///
/// # Errors
/// A [`model::problem::Problem`] when the error has a code: E0602, E0603, E0607, E0612. The directory stays empty,
/// except for the files that every start creates.
pub fn restore(file: &Path, from: impl Read, data: &Path, terms: &RestoreOptions<'_>) -> anyhow::Result<Restored> {
    let refused = |why: String, remedy| to_problem(StartError::Restore { path: file.to_owned(), why, remedy });
    if let Some(name) = first_unknown_entry(data, |name| INITIAL_FILES.contains(&name))? {
        return Err(refused(
            format!("the data directory {} is not empty: it has {name}", data.display()),
            "restore into an empty directory:   --data-dir DIR",
        ));
    }
    let directory = DataDirectory::open(data).map_err(to_problem)?;
    check_space(&directory.path).map_err(to_problem)?;
    directory.restrict_access().map_err(to_problem)?;
    let restored = restore::restore(from, &directory.path, terms).inspect_err(|_| {
        // The data may be incomplete; the next attempt starts with an empty directory.
        let _ = fs::remove_dir_all(directory.path.join("control"));
    });
    restored.map_err(|error| refused(chain(&error), remedy(&error)))
}

fn remedy(error: &RestoreError) -> &'static str {
    match error {
        RestoreError::NoKey => "add   --key-file FILE   with the exported key or a server's control/cluster.key, or save with --with-keys",
        RestoreError::NoArtifacts => {
            "restore it without --with-artifacts and apply the apps again, or use a snapshot that was saved with them"
        }
        RestoreError::WrongKey(_) | RestoreError::Key(_) => {
            "use the exported key of the saved cluster, or control/cluster.key from one of its servers"
        }
        RestoreError::Authority(_) => "check the clock of this machine, and restore again",
        RestoreError::Write(_) => "free space, or restore into another directory with   --data-dir DIR",
        RestoreError::File(_) | RestoreError::State(_) | RestoreError::Damaged { .. } => "use another snapshot; nothing was restored",
    }
}

/// A server that does not run, in a group that may have lost its quorum.
pub struct OfflineServer {
    /// Its state and the reachability of the other servers.
    pub survivor: SurvivingServer,
    directory: DataDirectory,
    enrolled: Enrollment,
}

impl OfflineServer {
    /// Reads the state of the server in `data`, and asks the other servers whether they run.
    ///
    /// # Errors
    /// A [`model::problem::Problem`] when the error has a code: E0602 while the server runs, E0613.
    pub async fn open(data: &Path) -> anyhow::Result<Self> {
        let refused = |why: String, remedy| to_problem(StartError::Recover { path: data.to_owned(), why, remedy });
        const NO_SERVER: &str = "run it on a machine that has a server's data directory, with   --data-dir DIR";
        if !data.join("control").is_dir() {
            return Err(refused("there is no server in it".to_owned(), NO_SERVER));
        }
        let directory = DataDirectory::open(data).map_err(to_problem)?;
        let enrolled = Enrollment::read(&directory.path).map_err(to_problem)?;
        let enrolled = enrolled.ok_or_else(|| refused("the server in it belongs to no cluster".to_owned(), NO_SERVER))?;
        let survivor = SurvivingServer::read(&directory.path, enrolled.node, enrolled.cluster).await;
        let survivor = survivor.map_err(|error| refused(chain(&error), remedy_of_log(&error)))?;
        let begun = Recovery::read(&directory.path).map_err(|error| refused(error.to_string(), NO_SERVER))?;
        // An interrupted recovery has already written its own group, which has a quorum: it is completed.
        if survivor.has_quorum() && begun.is_none() {
            let there: Vec<&str> = survivor.others.iter().filter(|other| other.index.is_some()).map(|other| other.name.as_str()).collect();
            let why = match there.as_slice() {
                [] => "it is the only voter, so it has a quorum".to_owned(),
                there => format!("with {} a majority of the servers is running, and no data is lost", there.join(" and ")),
            };
            return Err(refused(why, "start this server; the members elect a leader by themselves"));
        }
        Ok(Self { survivor, directory, enrolled })
    }

    /// Recovers the group with this server as its only member.
    ///
    /// # Errors
    /// A file cannot be written; a retry continues.
    pub fn recover(self) -> anyhow::Result<()> {
        let Self { survivor, directory, enrolled } = self;
        let recovery = survivor.begin_new_group()?;
        Enrollment { group: Some(recovery.group), servers: Vec::new(), ..enrolled }.write(&directory.path).map_err(to_problem)
    }
}

fn remedy_of_log(error: &SurvivorError) -> &'static str {
    match error {
        SurvivorError::Unlisted => "recover from another server, or restore a snapshot:   shoal snapshot restore FILE --data-dir DIR",
        error if error.is_of_another_version() => "run `shoal recover` of the version that wrote it; nothing was changed",
        _ => "recover from another server, the one with the newest log; or restore a snapshot",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restores_only_into_empty_directory() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("file");
        let data = directory.path().join("data");
        let refused = |data: &Path| {
            format!("{:#}", restore(&file, b"something else".as_slice(), data, &RestoreOptions::default()).expect_err("refused"))
        };
        assert!(refused(&data).contains("not a snapshot"), "{}", refused(&data));
        assert!(refused(&data).contains("not a snapshot"), "a failed restore leaves an empty directory");
        fs::write(data.join("node.json"), b"{}").expect("written");
        assert!(refused(&data).contains("is not empty: it has node.json"), "{}", refused(&data));
    }
}
