//! The join token of a cluster that several machines formed together. The founder keeps its hash in a file until the
//! log has it.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use consensus::{Consensus, ProposeError};
use model::{id::Timestamp, problem::chain};
use serde::{Deserialize, Serialize};
use state::{
    Applied, Command, Refused,
    command::{Change, CreateJoinToken, NodeRole},
};
use transport::{Clock as _, JoinToken, SystemClock, TokenId};

use crate::founding::{
    files::write_atomic,
    first_entry::{FirstEntryError, FirstServer},
    replicated_state::ReplicatedState,
};

const FILE: &str = "control/invitation.json";

/// Who has created the token, in the audit log.
pub(crate) const CREATOR: &str = "formation";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InitialJoinToken {
    id: TokenId,
    /// SHA-256.
    secret_hash: [u8; 32],
    /// The number of servers that can join.
    uses: u32,
    /// Milliseconds, counted from the log entry.
    life_ms: u64,
}

impl InitialJoinToken {
    pub fn of(token: &JoinToken, uses: u32, life: Duration) -> Self {
        let life_ms = u64::try_from(life.as_millis()).unwrap_or(u64::MAX);
        Self { id: token.id, secret_hash: token.hash().to_bytes(), uses, life_ms }
    }

    pub fn path(data: &Path) -> PathBuf {
        data.join(FILE)
    }

    /// Writes the file atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        write_atomic(&Self::path(data), self)
    }
}

/// Writes the token to the log and removes the file. Does nothing without a file.
///
/// # Errors
/// The file cannot be read or removed, or the entry cannot be written.
pub async fn write_to_log(consensus: &Consensus<ReplicatedState>, first: &FirstServer<'_>) -> Result<(), FirstEntryError> {
    let io = |attempt: &'static str| move |source| FirstEntryError::Io { attempt, source };
    let path = InitialJoinToken::path(first.data);
    let initial_token: InitialJoinToken = match fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text).map_err(|error| io("read control/invitation.json")(error.into()))?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(source) => return Err(io("read control/invitation.json")(source)),
    };
    let failed = |message: String| first.failed(message);
    let id = initial_token.id.to_string().parse().map_err(|error: model::id::InvalidId| failed(error.to_string()))?;
    let at = SystemClock.now();
    let create = CreateJoinToken {
        id,
        secret_hash: initial_token.secret_hash,
        role: NodeRole::Server,
        expires_at: Timestamp(at.0.saturating_add(initial_token.life_ms)),
        uses: Some(initial_token.uses),
        note: "for the servers that formed the cluster".to_owned(),
    };
    let proposed = consensus.propose(Command::user(at, CREATOR, Change::CreateJoinToken(create))).await;
    match proposed.map(|(_, answer)| answer) {
        Ok(Ok(Applied::TokenCreated { .. }) | Err(Refused::TokenExists { .. })) => {}
        // Another server leads only if it has joined with this token.
        Err(ProposeError::NotLeader { .. }) => {}
        Ok(Ok(other)) => unreachable!("a token that is made is answered by `TokenCreated`, not {other:?}"),
        Ok(Err(refused)) => return Err(failed(refused.to_string())),
        Err(error) => return Err(failed(chain(&error))),
    }
    fs::remove_file(&path).map_err(io("remove control/invitation.json"))
}

#[cfg(test)]
mod tests {
    use transport::{AuthorityDigest, FormationToken};

    use super::*;

    #[test]
    fn file_contains_hash_and_no_secret() {
        let data = tempfile::tempdir().expect("a directory");
        fs::create_dir(data.path().join("control")).expect("a directory");
        let token = FormationToken::create().join_token(AuthorityDigest::from_bytes([1; 32]));
        let initial_token = InitialJoinToken::of(&token, 2, Duration::from_secs(86_400));
        initial_token.write(data.path()).expect("writable");
        let text = fs::read_to_string(InitialJoinToken::path(data.path())).expect("it is there");
        let whole = token.to_string();
        let (_, secret) = whole.split_once('.').expect("a token has a secret");
        let (secret, _) = secret.split_once('-').expect("a token has a checksum");
        assert!(!text.contains(secret), "{text}");
        assert!(text.contains(&token.id.to_string()) && text.contains(r#""uses":2,"lifeMs":86400000"#), "{text}");
        assert_eq!(serde_json::from_str::<InitialJoinToken>(&text).expect("readable"), initial_token);
    }
}
