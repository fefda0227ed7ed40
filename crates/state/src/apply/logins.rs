//! Logins: an ID token creates at most one API token, which is revoked together with its rule.

use std::collections::BTreeSet;

use model::id::{Timestamp, TokenId};

use super::{apps::refuse_above, objects::refuse_version_conflict};
use crate::{
    applied::Applied,
    command::{ApiRole, CreateLoginToken, UserCommand},
    limits::{LOGINS_ADMIN_RESERVE, LOGINS_MAX, LOGINS_PER_RULE_MAX, LOGINS_PER_SUBJECT_MAX},
    record::LoginRecord,
    refused::Refused,
    state::State,
};

impl State {
    /// Whether the ID token with this digest was exchanged.
    pub fn has_login(&self, id_token: &[u8; 32]) -> bool {
        self.logins.contains_key(id_token)
    }

    /// Whether a login has created the API token `id`.
    pub fn is_login_token(&self, id: &TokenId) -> bool {
        self.logins.values().any(|login| login.token == *id)
    }

    /// The time of the last recovery or restore. [`Self::has_login`] may have forgotten earlier exchanges.
    pub fn recovered_at(&self) -> Option<Timestamp> {
        self.recovered_at
    }

    /// Inserts a record from a snapshot, and returns whether it is a duplicate.
    pub(crate) fn load_login(&mut self, id_token: [u8; 32], login: LoginRecord) -> bool {
        let is_duplicate = self.has_login(&id_token);
        self.logins.insert_mut(id_token, login);
        is_duplicate
    }

    pub(super) fn create_login_token(&mut self, user: &UserCommand, login: &CreateLoginToken) -> Result<Applied, Refused> {
        if self.has_login(&login.id_token) {
            return Err(Refused::Invalid { what: "logging in".to_owned(), rule: "an ID token can be exchanged only once" });
        }
        refuse_version_conflict("the Cluster", Some(login.cluster_version), self.settings().map(|settings| settings.version))?;
        let (mut expired, mut total, mut same_rule, mut same_subject) = (Vec::new(), 1, 1, 1);
        for (id_token, known) in self.logins.iter() {
            if known.keep_until <= user.at {
                expired.push(*id_token);
            } else {
                total += 1;
                same_rule += u64::from(known.rule == login.rule);
                same_subject += u64::from(known.subject == login.subject);
            }
        }
        let reserve = if login.token.role == ApiRole::Admin { LOGINS_ADMIN_RESERVE } else { 0 };
        refuse_above("logging in", "unexpired logins of one subject", same_subject, LOGINS_PER_SUBJECT_MAX as u64)?;
        refuse_above("logging in", "unexpired logins of one rule", same_rule, LOGINS_PER_RULE_MAX as u64)?;
        refuse_above("logging in", "unexpired logins", total, (LOGINS_MAX + reserve) as u64)?;
        let applied = self.create_api_token(user, &login.token)?;
        for id_token in &expired {
            self.logins.remove_mut(id_token);
        }
        let record = LoginRecord { token: login.token.id.clone(), rule: login.rule, subject: login.subject, keep_until: login.keep_until };
        self.logins.insert_mut(login.id_token, record);
        Ok(applied)
    }

    /// A snapshot may contain logins that were revoked after it was saved.
    pub(super) fn revoke_all_logins(&mut self) {
        for login in self.logins.values() {
            self.api_tokens.remove(&login.token);
        }
    }

    /// Revokes the API tokens of every rule whose digest is not in `rules`.
    /// Refuses to revoke the caller's own token, which could lock every admin out.
    pub(super) fn revoke_logins_except(&mut self, user: &UserCommand, rules: &BTreeSet<[u8; 32]>) -> Result<(), Refused> {
        let revoked: Vec<_> = self.logins.values().filter(|login| !rules.contains(&login.rule)).map(|login| &login.token).collect();
        if user.token.as_ref().is_some_and(|own| revoked.contains(&own)) {
            let rule = "this would revoke your own login; keep your rule in `logins`, or use another rule or token to change it";
            return Err(Refused::Invalid { what: "changing the Cluster".to_owned(), rule });
        }
        for token in revoked {
            self.api_tokens.remove(token);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use model::id::{Digest, Index, TokenId};

    use super::*;
    use crate::command::{Change, Command, CreateApiToken};

    #[test]
    fn a_flood_blocks_neither_other_subjects_nor_other_rules_nor_admins() {
        use ApiRole::{Admin, Deployer};
        // The existing logins have rule 0 and subject 0, and are kept until time 10.
        for (existing, rule, subject, role, at, is_accepted) in [
            (LOGINS_PER_SUBJECT_MAX - 1, 0, 0, Deployer, 1, true),
            (LOGINS_PER_SUBJECT_MAX, 0, 0, Deployer, 1, false),
            (LOGINS_PER_SUBJECT_MAX, 0, 0, Deployer, 10, true),
            (LOGINS_PER_SUBJECT_MAX, 0, 1, Deployer, 1, true),
            (LOGINS_PER_RULE_MAX, 0, 1, Deployer, 1, false),
            (LOGINS_PER_RULE_MAX, 1, 1, Deployer, 1, true),
            (LOGINS_MAX, 1, 1, Deployer, 1, false),
            (LOGINS_MAX, 1, 1, Admin, 1, true),
            (LOGINS_MAX + LOGINS_ADMIN_RESERVE, 1, 1, Admin, 1, false),
        ] {
            let mut state = State::empty();
            let id: TokenId = "a".parse().expect("an id");
            for number in 0..existing {
                let record = LoginRecord { token: id.clone(), rule: [0; 32], subject: [0; 32], keep_until: Timestamp(10) };
                state.load_login(Digest::of(&number.to_le_bytes()).0, record);
            }
            let login = CreateLoginToken {
                token: CreateApiToken { id, secret_hash: [0; 32], name: "ci".into(), role, namespace: None, expires_at: None },
                id_token: [0; 32],
                keep_until: Timestamp(20),
                rule: [rule; 32],
                subject: [subject; 32],
                cluster_version: Index(0),
            };
            let result = state.apply(Index(1), &Command::user(Timestamp(at), "ci", Change::CreateLoginToken(login)));
            assert_eq!(result.is_ok(), is_accepted, "{existing} {rule} {subject} {role} {at}: {result:?}");
            assert_eq!(state.logins.size(), usize::from(is_accepted) + if at < 10 { existing } else { 0 });
        }
    }
}
