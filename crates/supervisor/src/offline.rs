//! Commands for the data directory of a server that does not run: restoring a snapshot into it, and recovering the
//! cluster from it. Owns the lock and the checks.

use std::{io::Read, path::Path};

use bootstrap::founding::{
    recovery::{Recovery, SurvivingServer, SurvivorError},
    restore::{self, RestoreError, RestoreInput, RestoreOptions, Restored},
};
use model::problem::chain;

use crate::{
    data_directory::{DataDirectory, check_space, first_unknown_entry},
    membership::{
        enrollment::{Enrollment, is_member},
        membership_files::remove,
    },
    operation::Operation,
    start_error::{StartError, to_problem},
    unfinished::Marker,
};

/// Files of a data directory that was opened but never used.
const INITIAL_FILES: [&str; 5] = ["lock", "format", "format.new", "children.lock", Marker::Restore.file()];

/// A locked data directory that waits for a snapshot. No node starts in it until a restore has succeeded.
pub struct RestoreTarget<'a> {
    /// The name of the snapshot in errors.
    file: &'a Path,
    directory: DataDirectory,
}

impl<'a> RestoreTarget<'a> {
    /// Creates the directory `data` if it is missing, and discards the files of an unfinished restore.
    ///
    /// # Errors
    /// A [`model::problem::Problem`] when the error has a code: E0602, E0603, E0607, E0612.
    pub fn open(file: &'a Path, data: &Path) -> anyhow::Result<Self> {
        reject_used(file, data)?;
        let directory = DataDirectory::open(data, Some(Operation::Restore)).map_err(to_problem)?;
        // Another process may have used the directory before it was locked.
        reject_used(file, data)?;
        Marker::Restore.set(&directory.path).map_err(to_problem)?;
        remove(&directory.path.join("control")).map_err(to_problem)?;
        check_space(&directory.path).map_err(to_problem)?;
        directory.restrict_access().map_err(to_problem)?;
        Ok(Self { file, directory })
    }

    /// Restores the snapshot in `from`.
    ///
    /// # Errors
    /// A [`model::problem::Problem`] with the code E0612. The restore can be repeated.
    pub fn restore(self, from: impl Read, options: &RestoreOptions<'_>, input: &mut dyn RestoreInput) -> anyhow::Result<Restored> {
        let data = &self.directory.path;
        let restored = restore::restore(from, data, options, input).map_err(|error| {
            // Frees the space. If this fails, the next attempt removes the files.
            let _ = remove(&data.join("control"));
            to_problem(StartError::Restore { path: self.file.to_owned(), why: chain(&error), remedy: remedy(&error) })
        })?;
        Marker::Restore.clear(data).map_err(to_problem)?;
        Ok(restored)
    }
}

/// Rejects a directory that contains anything but an unfinished restore.
fn reject_used(file: &Path, data: &Path) -> anyhow::Result<()> {
    let is_unfinished = Marker::Restore.is_set(data)?;
    let Some(name) = first_unknown_entry(data, |name| INITIAL_FILES.contains(&name) || (is_unfinished && name == "control"))? else {
        return Ok(());
    };
    let remedy = if !is_unfinished && !is_member(data) && matches!(Recovery::read(data), Ok(Some(_))) {
        "it contains a completed restore: start it with `shoal server`, or restore into an empty directory:   --data-dir DIR"
    } else {
        "restore into an empty directory:   --data-dir DIR"
    };
    let why = format!("the data directory {} is not empty: it has {name}", data.display());
    Err(to_problem(StartError::Restore { path: file.to_owned(), why, remedy }))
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
        RestoreError::Artifact { .. } => {
            "download the directory `artifacts` beside the snapshot too; if the artifact is gone, add --skip-missing-artifacts"
        }
        RestoreError::Undecided => "add   --credentials keep   or   --credentials revoke",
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
        let directory = DataDirectory::open(data, Some(Operation::Recovery)).map_err(to_problem)?;
        let enrolled = Enrollment::read(&directory.path).map_err(to_problem)?;
        let enrolled = enrolled.ok_or_else(|| refused("the server in it belongs to no cluster".to_owned(), NO_SERVER))?;
        let survivor = SurvivingServer::read(&directory.path, enrolled.node, enrolled.cluster).await;
        let survivor = survivor.map_err(|error| refused(chain(&error), remedy_of_log(&error)))?;
        let begun = Recovery::read(&directory.path).map_err(|error| refused(error.to_string(), NO_SERVER))?;
        if begun.is_some() && survivor.others_have_quorum() {
            let why = "a majority of the servers is running again, and completing the recovery would discard their writes".to_owned();
            return Err(refused(why, "start this server in an empty directory with   --join HOST --token-file FILE --replace NAME"));
        }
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

    struct NoInput;

    impl RestoreInput for NoInput {
        fn open_artifact(&mut self, _: &str) -> std::io::Result<Box<dyn Read>> {
            Err(std::io::ErrorKind::NotFound.into())
        }

        fn decide(&mut self, _: &[String]) -> Option<crate::CredentialChoice> {
            None
        }
    }

    #[test]
    fn restores_only_into_empty_directory() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("file");
        let data = directory.path().join("data");
        let refused = |data: &Path| {
            let restore =
                |target: RestoreTarget<'_>| target.restore(b"something else".as_slice(), &RestoreOptions::default(), &mut NoInput);
            format!("{:#}", RestoreTarget::open(&file, data).and_then(restore).expect_err("refused"))
        };
        assert!(refused(&data).contains("not a snapshot"), "{}", refused(&data));
        assert!(refused(&data).contains("not a snapshot"), "a failed restore can be repeated");
        assert!(matches!(DataDirectory::open(&data, None), Err(StartError::Unfinished { .. })));
        std::fs::write(data.join("node.json"), b"{}").expect("written");
        assert!(refused(&data).contains("is not empty: it has node.json"), "{}", refused(&data));
    }
}
