//! Holds the secret values of the last worker for the next one, as a sealed memory file that the supervisor never
//! reads.

use std::{
    io::{self, IoSliceMut},
    mem::MaybeUninit,
    os::fd::OwnedFd,
};

use antidote::Mutex;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};
use tokio::{io::Interest, net::UnixDatagram};
use worker::secret_handoff::SEALS;

/// The file of the newest worker, if it sent one.
#[derive(Debug, Default)]
pub struct SecretHandoffStore(Mutex<Option<OwnedFd>>);

impl SecretHandoffStore {
    pub fn lend(&self) -> io::Result<Option<OwnedFd>> {
        let kept = self.0.lock();
        kept.as_ref().map(OwnedFd::try_clone).transpose()
    }

    /// Receives files from a worker, each replacing the last one, until it is dropped.
    pub async fn receive_all(&self, from: &UnixDatagram) -> io::Result<()> {
        loop {
            self.replace(from.async_io(Interest::READABLE, || receive(from)).await?);
        }
    }

    /// Receives the files that a worker sent before it exited.
    pub fn receive_pending(&self, from: &UnixDatagram) {
        while let Ok(left) = receive(from) {
            self.replace(left);
        }
    }

    fn replace(&self, file: Option<OwnedFd>) {
        if file.is_some() {
            *self.0.lock() = file;
        }
    }
}

/// Receives one file. Files without all seals are dropped.
fn receive(from: &UnixDatagram) -> io::Result<Option<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut word = [0; 1];
    rustix::net::recvmsg(from, &mut [IoSliceMut::new(&mut word)], &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
    let files = ancillary.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(files) => Some(files),
        _ => None,
    });
    Ok(files.flatten().find(|file| rustix::fs::fcntl_get_seals(file).is_ok_and(|seals| seals.contains(SEALS))))
}

#[cfg(test)]
mod tests {
    use std::{
        io::IoSlice,
        os::fd::{AsFd, BorrowedFd},
    };

    use rustix::{
        fs::MemfdFlags,
        net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags},
    };

    use super::*;

    fn send(to: &UnixDatagram, file: BorrowedFd<'_>) {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        let files = [file];
        ancillary.push(SendAncillaryMessage::ScmRights(&files));
        rustix::net::sendmsg(to, &[IoSlice::new(b"s")], &mut ancillary, SendFlags::empty()).unwrap();
    }

    #[tokio::test]
    async fn keeps_newest_sealed_file() {
        let (ours, theirs) = UnixDatagram::pair().unwrap();
        let kept = SecretHandoffStore::default();
        assert!(kept.lend().unwrap().is_none());
        let file = |name: &str, seals| {
            let file = rustix::fs::memfd_create(name, MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING).unwrap();
            rustix::io::write(&file, name.as_bytes()).unwrap();
            rustix::fs::fcntl_add_seals(&file, seals).unwrap();
            file
        };
        let lent = || {
            let mut text = [0; 16];
            let file = kept.lend().unwrap().unwrap();
            let length = rustix::io::pread(&file, &mut text, 0).unwrap();
            String::from_utf8_lossy(&text[..length]).into_owned()
        };
        send(&theirs, file("first", SEALS).as_fd());
        send(&theirs, file("second", SEALS).as_fd());
        send(&theirs, file("open", rustix::fs::SealFlags::empty()).as_fd());
        kept.receive_pending(&ours);
        assert_eq!(lent(), "second");
        send(&theirs, file("third", SEALS).as_fd());
        drop(theirs);
        kept.receive_pending(&ours);
        assert_eq!(lent(), "third", "receives the file of a worker that has exited");
    }
}
