//! Seals and opens the values of Secrets, and validates them against the type.

use std::collections::BTreeMap;

use api::{
    node::SecretText,
    v1::{ErrorDetail, SecretPatch},
};
use certificates::{Certificate, CertificatePair, PrivateKeyPem};
use data_encoding::{BASE64, HEXLOWER};
use model::{
    Code,
    id::ObjectId,
    object::{TLS_CERTIFICATE, TLS_KEY},
    problem::Problem,
};
use serde::Serialize;
use state::{
    SecretRecord,
    command::{SealedBytes, SecretKind},
};
use transport::{ClusterKey, SealContext};
use zeroize::Zeroizing;

/// Base64 by key, because values can be binary.
pub type EncodedValues = BTreeMap<String, String>;

/// Binds sealed values to their Secret.
fn seal_context(id: &ObjectId) -> String {
    format!("secret/{}/{}", id.namespace, id.name)
}

pub fn encode<'a>(texts: impl Iterator<Item = (&'a String, &'a str)>) -> Zeroizing<SecretValues> {
    Zeroizing::new(SecretValues(texts.map(|(key, text)| (key.clone(), BASE64.encode(text.as_bytes()))).collect()))
}

/// Zeroized on drop.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SecretValues(pub EncodedValues);

impl zeroize::Zeroize for SecretValues {
    fn zeroize(&mut self) {
        self.0.values_mut().for_each(zeroize::Zeroize::zeroize);
    }
}

/// Seals `data` as the next version of `id`.
pub fn seal(key: &ClusterKey, id: &ObjectId, known: Option<&SecretRecord>, data: &EncodedValues) -> SealedBytes {
    let text = Zeroizing::new(serde_json::to_vec(data).expect("values have string keys only"));
    let number = known.and_then(|known| known.versions.last()).map_or(1, |last| last.number + 1);
    SealedBytes(key.seal(&text, SealContext { id: &seal_context(id), version: number }).to_bytes())
}

/// A keyed hash over `key` and `asked`. A retry with the same values has the same key, and the log does not reveal
/// whether two values are equal.
pub fn idempotency_key(cluster_key: &ClusterKey, key: &str, asked: &impl Serialize) -> String {
    let text = Zeroizing::new(serde_json::to_vec(&(key, asked)).expect("values have string keys only"));
    HEXLOWER.encode(&cluster_key.fingerprint(&text))
}

/// Opens the version `number` of `record`. Logs a failure and returns `None`.
pub fn open(key: &ClusterKey, record: &SecretRecord, number: u64) -> Option<Zeroizing<SecretValues>> {
    let version = record.version_of(Some(number))?;
    let id = seal_context(&record.id);
    let opened =
        transport::Sealed::from_bytes(&version.sealed.0).and_then(|sealed| key.open(&sealed, SealContext { id: &id, version: number }));
    let opened = opened.inspect_err(|error| tracing::error!(secret = %record.id, error = %error, "a secret cannot be opened")).ok()?;
    // A parser error can quote the value.
    serde_json::from_slice::<EncodedValues>(&opened).ok().map(|values| Zeroizing::new(SecretValues(values)))
}

/// The values of the newest version of `known`, changed by `patch`. Removing a key that is missing is no error, so that a request
/// can be repeated.
///
/// # Errors
/// The patch is empty or contradicts itself, or no value would remain.
pub fn patched(
    key: &ClusterKey,
    id: &ObjectId,
    known: Option<&SecretRecord>,
    patch: &SecretPatch,
) -> Result<Zeroizing<SecretValues>, ErrorDetail> {
    let invalid = |why: &str, help: &str| ErrorDetail::new(Code::E0408, format!("the Secret `{id}` is not changed: {why}"), help);
    if patch.data.is_empty() && patch.remove.is_empty() {
        return Err(invalid("the request names no key", "give `data` or `remove`"));
    }
    if let Some(both) = patch.remove.iter().find(|name| patch.data.contains_key(*name)) {
        return Err(invalid(&format!("the key `{both}` is set and removed"), "name each key once"));
    }
    let mut values = match known {
        Some(record) => (record.versions.last().and_then(|newest| open(key, record, newest.number)))
            .ok_or_else(|| invalid("its values cannot be decrypted", "replace all of them:   shoal secret set --replace"))?,
        None if patch.data.is_empty() => return Err(ErrorDetail::not_found(&format!("secret `{id}`"))),
        None => Zeroizing::default(),
    };
    for name in patch.remove.iter().chain(patch.data.keys()) {
        drop(values.0.remove(name).map(Zeroizing::new));
    }
    values.0.extend(patch.data.clone());
    // The last API key must be revocable while a route names its Secret.
    if values.0.is_empty() && known.is_none_or(|record| record.kind != SecretKind::ApiKeys) {
        return Err(invalid("no key would remain", "delete it:   shoal secret rm NAME"));
    }
    Ok(values)
}

/// The text values of a version, as guests receive them.
pub fn text_values(key: &ClusterKey, record: &SecretRecord, number: u64) -> BTreeMap<String, SecretText> {
    let Some(values) = open(key, record, number) else { return BTreeMap::new() };
    let text = |value: &String| String::from_utf8(BASE64.decode(value.as_bytes()).ok()?).ok().filter(|text| !text.contains('\0'));
    values.0.iter().filter_map(|(name, value)| Some((name.clone(), SecretText::new(text(value)?)))).collect()
}

/// Why `data` does not fit the type of the Secret `id`. The message contains no part of a value.
pub fn type_problem(id: &ObjectId, kind: SecretKind, data: &EncodedValues) -> Option<Problem> {
    if kind != SecretKind::Tls {
        return None;
    }
    let text = |key: &str| data.get(key).and_then(|value| String::from_utf8(BASE64.decode(value.as_bytes()).ok()?).ok());
    let problem = |why: String| Problem::new(Code::E0513, format!("the Secret `{id}` of type tls cannot be used: {why}")).at("spec.data");
    let (Some(chain), Some(private)) = (text(TLS_CERTIFICATE), text(TLS_KEY)) else {
        return Some(problem(format!("it needs `{TLS_CERTIFICATE}` and `{TLS_KEY}`, both PEM")).help("give both"));
    };
    let pair = CertificatePair { name: id.to_string(), chain, key: PrivateKeyPem::new(private) };
    let error = Certificate::load(&pair).err()?;
    Some(problem(error.to_string()).help("provide the certificate chain, with the server certificate first, and the matching private key"))
}

#[cfg(test)]
mod tests {
    use model::id::{Index, Timestamp};
    use state::SecretVersion;

    use super::*;

    fn record(sealed: Vec<SealedBytes>) -> SecretRecord {
        let version = |(number, sealed): (usize, SealedBytes)| SecretVersion {
            number: number as u64 + 1,
            at: Timestamp(0),
            by: String::new(),
            keys: Default::default(),
            sealed,
        };
        SecretRecord {
            id: "team/db".parse().expect("an id"),
            metadata: Default::default(),
            kind: SecretKind::Opaque,
            versions: sealed.into_iter().enumerate().map(version).collect(),
            created_at: Timestamp(0),
            version: Index(1),
        }
    }

    #[test]
    fn opens_sealed_values_only_as_their_version() {
        let key = ClusterKey::random();
        let id = "team/db".parse().expect("an id");
        let values = |text: &str| encode([(&"password".to_owned(), text)].into_iter());
        let first = seal(&key, &id, None, &values("one").0);
        let second = seal(&key, &id, Some(&record(vec![first.clone()])), &values("two").0);
        let both = record(vec![first.clone(), second.clone()]);
        assert_eq!(text_values(&key, &both, 2)["password"].reveal(), "two");
        assert_eq!(text_values(&key, &both, 1)["password"].reveal(), "one");
        assert!(open(&key, &record(vec![second, first]), 1).is_none(), "a version is not another one");
        assert!(open(&ClusterKey::random(), &both, 1).is_none());
    }

    #[test]
    fn patch_keeps_the_keys_that_it_does_not_name() {
        let key = ClusterKey::random();
        let id: ObjectId = "team/db".parse().expect("an id");
        let pairs = |text: &str| -> EncodedValues {
            text.split_whitespace().filter_map(|pair| pair.split_once('=')).map(|(name, value)| (name.into(), value.into())).collect()
        };
        let stored = record(vec![seal(&key, &id, None, &pairs("a=1 b=2"))]);
        let foreign = record(vec![seal(&ClusterKey::random(), &id, None, &pairs("a=1"))]);
        let check = |known: Option<&SecretRecord>, data: &str, remove: &str, expected: Result<&str, &str>| {
            let remove = remove.split_whitespace().map(str::to_owned).collect();
            match (patched(&key, &id, known, &SecretPatch { data: pairs(data), remove, ..SecretPatch::default() }), expected) {
                (Ok(values), Ok(expected)) => assert_eq!(values.0, pairs(expected)),
                (Err(error), Err(expected)) => assert!(error.message.contains(expected), "{}", error.message),
                (found, _) => panic!("{:?} instead of {expected:?}", found.map(|values| values.0.clone())),
            }
        };
        check(Some(&stored), "b=3 c=4", "", Ok("a=1 b=3 c=4"));
        check(Some(&stored), "c=4", "a missing", Ok("b=2 c=4"));
        check(None, "c=4", "", Ok("c=4"));
        check(None, "", "a", Err("secret `team/db`"));
        check(Some(&stored), "", "a b", Err("no key would remain"));
        check(Some(&stored), "a=3", "a", Err("set and removed"));
        check(Some(&stored), "", "", Err("names no key"));
        check(Some(&foreign), "c=4", "", Err("cannot be decrypted"));
    }

    #[test]
    fn gives_guests_only_text_values() {
        let key = ClusterKey::random();
        let id: ObjectId = "team/db".parse().expect("an id");
        let data = EncodedValues::from([("bytes".to_owned(), BASE64.encode(&[0xff, 0xfe])), ("text".to_owned(), BASE64.encode(b"t"))]);
        let record = record(vec![seal(&key, &id, None, &data)]);
        assert_eq!(text_values(&key, &record, 1).keys().collect::<Vec<_>>(), ["text"]);
    }

    #[test]
    fn refuses_tls_secret_without_key() {
        let id: ObjectId = "team/web".parse().expect("an id");
        let data = |pairs: &[(&str, &str)]| pairs.iter().map(|(key, text)| ((*key).to_owned(), BASE64.encode(text.as_bytes()))).collect();
        let check = |data: EncodedValues, expected: &str| {
            let problem = type_problem(&id, SecretKind::Tls, &data).expect("a problem");
            assert!(problem.code == "E0513" && problem.message.contains(expected), "{}", problem.message);
        };
        check(data(&[(TLS_CERTIFICATE, "x")]), "it needs `tls.crt` and `tls.key`");
        check(data(&[(TLS_CERTIFICATE, "no PEM"), (TLS_KEY, "canary")]), "there is no certificate in the file");
        assert!(type_problem(&id, SecretKind::Opaque, &EncodedValues::new()).is_none());
    }
}
