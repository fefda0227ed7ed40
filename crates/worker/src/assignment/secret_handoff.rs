//! Hands the secret values of this worker to the next one: the supervisor holds them as a sealed memory file, which
//! never has a name on a disk.

use std::{
    fs::File,
    io::{self, IoSlice, Write},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, OwnedFd},
        unix::{fs::FileExt, net::UnixDatagram},
    },
    sync::Arc,
};

use rustix::{
    fs::{MemfdFlags, SealFlags},
    net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags},
};
use tokio::sync::watch;
use zeroize::Zeroizing;

use crate::{assignment::secrets::SecretStore, limits::SECRET_HANDOFF_BYTES_MAX};

/// Seals of the memory file: its content, its length and the seals cannot be changed.
pub const SEALS: SealFlags = SealFlags::SEAL.union(SealFlags::SHRINK).union(SealFlags::GROW).union(SealFlags::WRITE);

/// Both ends of the handoff.
#[derive(Debug)]
pub struct SecretHandoff {
    /// The memory file of the previous worker.
    pub previous: Option<OwnedFd>,
    /// The socket to the supervisor.
    pub supervisor: UnixDatagram,
}

/// The secret values of the previous worker; empty when the file cannot be read: a server then sends them.
pub fn read(last: Option<OwnedFd>) -> SecretStore {
    let Some(file) = last.map(File::from) else { return SecretStore::default() };
    parse(&file).unwrap_or_else(|error| {
        // The message of a parser may quote its input.
        tracing::error!(error.kind = %error.kind(), "cannot read the secrets of the previous worker; waiting for a server");
        SecretStore::default()
    })
}

fn parse(file: &File) -> io::Result<SecretStore> {
    let length = file.metadata()?.len();
    if length > SECRET_HANDOFF_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    // All workers share the position of this open file.
    let mut bytes = Zeroizing::new(vec![0; usize::try_from(length).unwrap_or(0)]);
    file.read_exact_at(&mut bytes, 0)?;
    serde_json::from_slice(&bytes).map_err(|_| io::ErrorKind::InvalidData.into())
}

/// Sends every new set of values to the supervisor.
pub async fn send_updates(to: UnixDatagram, mut updates: watch::Receiver<Arc<SecretStore>>) {
    while updates.changed().await.is_ok() {
        let secrets = updates.borrow_and_update().clone();
        if let Err(error) = seal(&secrets).and_then(|file| send(&to, &file)) {
            tracing::error!(error = %error, "cannot pass secrets to the supervisor; the next worker waits for a server");
        }
    }
    // The worker treats the end of one of its tasks as a failure.
    std::future::pending().await
}

/// `secrets` as a sealed memory file.
fn seal(secrets: &SecretStore) -> io::Result<OwnedFd> {
    let bytes = Zeroizing::new(serde_json::to_vec(secrets)?);
    let file = rustix::fs::memfd_create("secrets", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
    let mut file = File::from(file);
    file.write_all(&bytes)?;
    rustix::fs::fcntl_add_seals(&file, SEALS)?;
    Ok(file.into())
}

fn send(to: &UnixDatagram, file: &OwnedFd) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    let files = [file.as_fd()];
    ancillary.push(SendAncillaryMessage::ScmRights(&files));
    rustix::net::sendmsg(to, &[IoSlice::new(b"s")], &mut ancillary, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use api::node::{AssignedSecret, SecretText};

    use super::*;
    use crate::{
        assignment::secrets::take_secrets,
        fixtures::{assignment, place},
    };

    fn test_secrets() -> SecretStore {
        let mut part = api::node::AssignmentPart::from(assignment(1, vec![place("hello/web", 1, 7, api::node::Wanted::Run)]));
        let values = [("password".to_owned(), SecretText::new("canary".to_owned()))].into();
        part.apps[0].secrets = vec![AssignedSecret { secret: "db".parse().unwrap(), version: 1, values }];
        let mut secrets = SecretStore::default();
        secrets.apply(take_secrets(&mut part));
        secrets
    }

    #[test]
    fn sealed_secrets_are_readable_and_immutable() {
        let file = seal(&test_secrets()).unwrap();
        for _ in 0..2 {
            assert_eq!(read(Some(file.try_clone().unwrap())), test_secrets());
        }
        assert_eq!(rustix::fs::fcntl_get_seals(&file).unwrap(), SEALS);
        assert!(File::from(file).write_all(b"x").is_err());
    }

    #[test]
    fn invalid_secret_file_reads_as_empty() {
        let file = rustix::fs::memfd_create("other", MemfdFlags::CLOEXEC).unwrap();
        File::from(file.try_clone().unwrap()).write_all(b"[canary").unwrap();
        assert!(read(Some(file)).is_empty() && read(None).is_empty());
    }
}
