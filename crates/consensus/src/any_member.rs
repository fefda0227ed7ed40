//! A [`Member`] behind a trait object. The futures are boxed, because an `async fn` is compiled again in each crate that
//! awaits it, and with it the parts of openraft that it calls.

use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::AsyncRuntime;
use tokio::sync::watch;

use crate::{
    errors::{InitializeError, MembershipError, ProposeError, ReadError, TransferError},
    group::{Leadership, Membership, Peer, ReplicationProgress},
    health::HealthStatus,
    log_guard::Acknowledgments,
    member::Member,
    propose::Responses,
    raft::{AppliedState, EncodedCommand},
    settings::MemberIdentity,
};

pub(crate) trait AnyMember: Send + Sync {
    fn identity(&self) -> MemberIdentity;
    fn shared(&self) -> &AppliedState;
    fn status(&self) -> &HealthStatus;
    fn leadership(&self) -> &watch::Receiver<Leadership>;
    fn membership(&self) -> &watch::Receiver<Membership>;
    fn last_quorum_contact(&self) -> Option<Duration>;
    fn progress(&self) -> Vec<ReplicationProgress>;
    fn committed_voters(&self) -> Vec<u64>;
    fn term(&self) -> u64;
    fn response_timeout(&self) -> Duration;
    fn has_recent_stall(&self) -> bool;
    fn acknowledgments(&self) -> Acknowledgments;
    fn is_comparing_log(&self) -> bool;
    fn initialize(&self, first: Peer) -> BoxFuture<'_, Result<(), InitializeError>>;
    fn handle_message(&self, from: u64, message: Bytes) -> BoxFuture<'_, io::Result<Bytes>>;
    fn write(&self, commands: Vec<EncodedCommand>, under: Option<Leadership>) -> BoxFuture<'_, Result<Responses, ProposeError>>;
    fn read_barrier(&self, within: Duration) -> BoxFuture<'_, Result<u64, ReadError>>;
    fn add_learner(&self, peer: Peer) -> BoxFuture<'_, Result<(), MembershipError>>;
    fn promote(&self, id: u64) -> BoxFuture<'_, Result<(), MembershipError>>;
    fn demote(&self, id: u64) -> BoxFuture<'_, Result<(), MembershipError>>;
    fn remove(&self, id: u64) -> BoxFuture<'_, Result<(), MembershipError>>;
    fn transfer_leadership(&self, to: Option<u64>, within: Duration) -> BoxFuture<'_, Result<(), TransferError>>;
    fn transfer_to_writable(&self, candidates: Vec<u64>, within: Duration) -> BoxFuture<'_, Result<(), TransferError>>;
    fn monitor_disk(&self) -> BoxFuture<'_, ()>;
    fn check_stall(&self) -> io::Result<()>;
    fn snapshot(&self) -> BoxFuture<'_, Option<u64>>;
    fn shutdown(&self) -> BoxFuture<'_, ()>;
}

impl<R: AsyncRuntime> AnyMember for Member<R> {
    fn identity(&self) -> MemberIdentity {
        self.identity
    }

    fn shared(&self) -> &AppliedState {
        &self.shared
    }

    fn status(&self) -> &HealthStatus {
        &self.status
    }

    fn leadership(&self) -> &watch::Receiver<Leadership> {
        &self.leadership
    }

    fn membership(&self) -> &watch::Receiver<Membership> {
        &self.membership
    }

    fn last_quorum_contact(&self) -> Option<Duration> {
        Member::last_quorum_contact(self)
    }

    fn progress(&self) -> Vec<ReplicationProgress> {
        Member::progress(self)
    }

    fn committed_voters(&self) -> Vec<u64> {
        Member::committed_voters(self)
    }

    fn term(&self) -> u64 {
        Member::term(self)
    }

    fn response_timeout(&self) -> Duration {
        Member::response_timeout(self)
    }

    fn has_recent_stall(&self) -> bool {
        self.observations.detector().has_recent_stall()
    }

    fn acknowledgments(&self) -> Acknowledgments {
        self.observations.guard().record().clone()
    }

    fn is_comparing_log(&self) -> bool {
        self.observations.guard().is_comparing()
    }

    fn initialize(&self, first: Peer) -> BoxFuture<'_, Result<(), InitializeError>> {
        Box::pin(Member::initialize(self, first))
    }

    fn handle_message(&self, from: u64, message: Bytes) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(Member::handle_message(self, from, message))
    }

    fn write(&self, commands: Vec<EncodedCommand>, under: Option<Leadership>) -> BoxFuture<'_, Result<Responses, ProposeError>> {
        Box::pin(Member::write(self, commands, under))
    }

    fn read_barrier(&self, within: Duration) -> BoxFuture<'_, Result<u64, ReadError>> {
        Box::pin(Member::read_barrier(self, within))
    }

    fn add_learner(&self, peer: Peer) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(Member::add_learner(self, peer))
    }

    fn promote(&self, id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(Member::promote(self, id))
    }

    fn demote(&self, id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(Member::demote(self, id))
    }

    fn remove(&self, id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(Member::remove(self, id))
    }

    fn transfer_leadership(&self, to: Option<u64>, within: Duration) -> BoxFuture<'_, Result<(), TransferError>> {
        Box::pin(Member::transfer_leadership(self, to, within))
    }

    fn transfer_to_writable(&self, candidates: Vec<u64>, within: Duration) -> BoxFuture<'_, Result<(), TransferError>> {
        Box::pin(Member::transfer_to_writable(self, candidates, within))
    }

    fn monitor_disk(&self) -> BoxFuture<'_, ()> {
        Box::pin(Member::monitor_disk(self))
    }

    fn check_stall(&self) -> io::Result<()> {
        self.log.flushes.check()
    }

    fn snapshot(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(Member::snapshot(self))
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(Member::shutdown(self))
    }
}
