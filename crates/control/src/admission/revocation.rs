//! What replaces the credentials of a snapshot when a restore revokes them.

use data_encoding::HEXLOWER;
use model::cluster::ClusterSpec;
use state::{
    SecretRecord, State,
    command::{Revocation, SecretKind},
};
use transport::ClusterKey;

use super::secret_values;

/// Every API key of `saved` gets a random value, and its login rules are left out.
pub fn of(saved: &State, key: &ClusterKey) -> Revocation {
    let replace = |secret: &SecretRecord| {
        let names = secret.versions.last().into_iter().flat_map(|newest| &newest.keys);
        let values: Vec<_> = names.map(|name| (name, HEXLOWER.encode(&transport::random::<16>()))).collect();
        let values = secret_values::encode(values.iter().map(|(name, value)| (*name, value.as_str())));
        (secret.id.clone(), secret_values::seal(key, &secret.id, Some(secret), &values.0))
    };
    let spec = saved.settings().map(|settings| settings.spec()).filter(|spec| !spec.logins.is_empty());
    Revocation {
        api_keys: saved.secrets().filter(|secret| secret.kind == SecretKind::ApiKeys).map(replace).collect(),
        cluster_spec: spec.map(|spec| ClusterSpec { logins: Vec::new(), ..spec }.to_text()),
    }
}
