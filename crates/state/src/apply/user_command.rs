//! Applies user requests: once per idempotency key, and with an entry in the audit log.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use model::id::Index;
use sha2::{Digest as _, Sha256};

use crate::{
    applied::Applied,
    command::{Change, DeployScaled, Join, PutSecret, Recover, RotateAuthority, SealedBytes, SecretKind, UndoScaled, UserCommand},
    idempotency::hash_key,
    limits::{IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_KEYS_MAX, truncated},
    record::{AuditEntry, AuditOutcome, IdempotencyRecord},
    refused::Refused,
    state::State,
};

/// Initial capacity of a buffer, enough for most changes.
const CHANGE_BYTES_COMMON: usize = 1_024;

impl State {
    /// Applies a request, or returns the answer that its idempotency key already has.
    pub(super) fn apply_user_command(&mut self, user: &UserCommand) -> Result<Applied, Refused> {
        let by = truncated(&user.by);
        let key_hash = user.key.as_ref().map(|key| hash_key(&by, key));
        let known = key_hash.as_ref().and_then(|key_hash| self.idempotency.get(key_hash, user.at));
        if let Some(known) = known.filter(|known| known.request_hash == request_hash(&user.change)) {
            return Ok(known.answer.clone());
        }
        let is_taken = known.is_some();
        let applied = self.refuse_invalid_key(user, is_taken).and_then(|()| self.dispatch(user));
        if self.is_dry_run {
            return applied;
        }
        if let (Some(key_hash), Ok(answer)) = (key_hash, &applied) {
            let request_hash = request_hash(&user.change);
            let answer = answer.clone();
            self.idempotency.insert(IdempotencyRecord { key_hash, at: user.at, index: self.index, request_hash, answer });
        }
        let entry = AuditEntry {
            sequence: 0,
            index: self.index,
            at: user.at,
            by,
            token: user.token.clone(),
            from: truncated(&user.from),
            verb: user.change.verb().to_owned(),
            object: truncated(&user.change.object()),
            outcome: match (&user.change, &applied) {
                (Change::RecordIntent(_), Ok(_)) => AuditOutcome::Begun,
                _ => audit_outcome(&applied),
            },
        };
        self.record_audit(entry);
        applied
    }

    /// Whether the request was already applied under the same idempotency key.
    pub fn was_applied(&self, user: &UserCommand) -> bool {
        self.applied_at(user).is_some()
    }

    /// The entry that applied the request under the same idempotency key.
    pub fn applied_at(&self, user: &UserCommand) -> Option<Index> {
        let known = self.idempotency.get(&hash_key(&truncated(&user.by), user.key.as_ref()?), user.at)?;
        (known.request_hash == request_hash(&user.change)).then_some(known.index)
    }

    /// Records a join with a token, accepted or refused.
    pub(super) fn audit_join(&mut self, join: &Join, verb: &str, applied: &Result<Applied, Refused>) {
        let (Some(proof), false) = (&join.join_token, matches!(applied, Ok(Applied::Joined { fresh: false, .. }))) else { return };
        let entry = AuditEntry {
            sequence: 0,
            index: self.index,
            at: join.at,
            by: format!("join-token/{}", proof.token),
            token: Some(proof.token.clone()),
            from: truncated(&join.node.addresses.peer),
            verb: verb.to_owned(),
            object: truncated(&format!("node/{}", join.node.name)),
            outcome: audit_outcome(applied),
        };
        self.record_audit(entry);
    }

    /// Records a recovery or a restore, accepted or refused. It is started with access to the data directory, not by a request.
    pub(super) fn audit_recovery(&mut self, recover: &Recover, verb: &str, applied: &Result<Applied, Refused>) {
        let entry = AuditEntry {
            sequence: 0,
            index: self.index,
            at: recover.at,
            by: truncated(&format!("node/{}", recover.facts.name)),
            token: None,
            from: truncated(&recover.facts.addresses.peer),
            verb: verb.to_owned(),
            object: "cluster".to_owned(),
            outcome: audit_outcome(applied),
        };
        self.record_audit(entry);
    }

    fn record_audit(&mut self, entry: AuditEntry) {
        if !self.is_dry_run {
            self.audit.push(|sequence| AuditEntry { sequence, ..entry });
        }
    }

    fn dispatch(&mut self, user: &UserCommand) -> Result<Applied, Refused> {
        match &user.change {
            Change::Deploy(deploy) => self.deploy(user, deploy, &BTreeMap::new()),
            Change::DeployScaled(DeployScaled { deploy, scale }) => self.deploy(user, deploy, scale),
            Change::SetScale(set) => self.set_scale(user, set),
            Change::Undo(undo) => self.undo(user, undo, &BTreeMap::new()),
            Change::UndoScaled(UndoScaled { undo, scale }) => self.undo(user, undo, scale),
            Change::SteerRollout(steer) => self.steer_rollout(user, steer),
            Change::DeleteApp(delete) => self.delete(user, delete),
            Change::CreateJoinToken(create) => self.create_join_token(user, create),
            Change::RevokeJoinToken(revoke) => self.revoke_join_token(&revoke.id),
            Change::CreateApiToken(create) => self.create_api_token(user, create),
            Change::RevokeApiToken(revoke) => self.revoke_api_token(&revoke.id),
            Change::RemoveNode(remove) => self.remove_node(user, remove),
            Change::PutConfig(put) => self.put_config(user, put),
            Change::DeleteConfig(delete) => self.delete_config(user, delete),
            Change::PutSecret(put) => self.put_secret(user, put),
            Change::DeleteSecret(delete) => self.delete_secret(user, delete),
            Change::PutNamespace(put) => self.put_namespace(user, put, ""),
            Change::PutLimits(put) => self.put_namespace(user, &put.put, &put.limits),
            Change::DeleteNamespace(delete) => self.delete_namespace(user, delete),
            Change::RecordIntent(_) => Ok(Applied::IntentRecorded),
            Change::RotateAuthority(rotate) => self.rotate_authority(user, rotate),
            Change::SetAvailability(set) => self.set_availability(user, set),
            Change::Trigger(timer) => self.trigger(user, timer),
            Change::StartRun(start) => self.start_run(user, start, false),
            Change::StartAttachedRun(start) => self.start_run(user, start, true),
            Change::DetachRun(detach) => self.detach_run(detach),
            Change::CancelRun(cancel) => self.cancel_run(user, cancel),
            Change::PutCluster(put) => self.put_cluster(user, put, &BTreeSet::new()),
            Change::PutClusterWithLogins(put, rules) => self.put_cluster(user, put, rules),
            Change::CreateLoginToken(login) => self.create_login_token(user, login),
            Change::PutStore(put) => self.put_store(user, put, None),
            Change::PutProvidedStore(put, provider) => self.put_store(user, put, Some(provider)),
            Change::DeleteStore(delete) => self.delete_store(user, delete),
            Change::PutQueue(put) => self.put_queue(user, put, None),
            Change::PutProvidedQueue(put, provider) => self.put_queue(user, put, Some(provider)),
            Change::DiscardData(discard) => Ok(self.discard_data(discard)),
            Change::AdoptPart(adopt) => self.adopt_part(user, adopt),
            Change::DeleteQueue(delete) => self.delete_queue(user, delete),
            Change::PutVolume(put) => self.put_volume(user, put),
            Change::DeleteVolume(delete) => self.delete_volume(user, delete),
            Change::TransferVolume(id, action) => self.transfer_volume(user, id, *action),
        }
    }

    /// Refuses an invalid key, a key used by another change (`is_taken`), and a key without room for its answer.
    fn refuse_invalid_key(&mut self, user: &UserCommand, is_taken: bool) -> Result<(), Refused> {
        let Some(key) = &user.key else { return Ok(()) };
        if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
            return Err(Refused::Invalid { what: "reading the idempotency key".to_owned(), rule: "it has 1 to 128 bytes" });
        }
        if is_taken {
            return Err(Refused::IdempotencyKeyReused { key: key.clone() });
        }
        let has_room = if self.is_dry_run { self.idempotency.has_room(user.at) } else { self.idempotency.evict_expired(user.at) };
        if has_room { Ok(()) } else { Err(Refused::TooManyIdempotencyKeys { limit: IDEMPOTENCY_KEYS_MAX }) }
    }
}

/// Hashes a request without the fields that a server generates anew for each attempt. For a Secret the idempotency key
/// already depends on the values, and a rotation has no other fields.
fn request_hash(change: &Change) -> [u8; 32] {
    let empty = || SealedBytes(Vec::new());
    let change = &match change {
        Change::PutSecret(put) => Cow::Owned(Change::PutSecret(PutSecret {
            id: put.id.clone(),
            metadata: None,
            kind: SecretKind::Opaque,
            keys: BTreeSet::new(),
            sealed: empty(),
            expected_version: None,
        })),
        Change::RotateAuthority(_) => Cow::Owned(Change::RotateAuthority(RotateAuthority {
            after: Index(0),
            certificate: Vec::new(),
            cross: Vec::new(),
            key: empty(),
        })),
        Change::UndoScaled(UndoScaled { undo, .. }) => Cow::Owned(Change::Undo(undo.clone())),
        change => Cow::Borrowed(change),
    };
    let mut bytes = Vec::with_capacity(CHANGE_BYTES_COMMON);
    bincode::serde::encode_into_std_write(change, &mut bytes, bincode::config::standard()).expect("a decoded change can be encoded");
    Sha256::digest(bytes).into()
}

fn audit_outcome(applied: &Result<Applied, Refused>) -> AuditOutcome {
    match applied {
        Ok(_) => AuditOutcome::Done,
        Err(refused) => AuditOutcome::Refused { code: refused.code().into(), message: truncated(&refused.to_string()) },
    }
}
