//! Secret values of this node, by app, in memory only. Owns which program and which route uses which value; values are
//! never logged or written to disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use api::node::{API_KEY_PREFIX, AssignedProgram, AssignedSecret, AssignmentPart, SecretText, SecretUse, SecretVersionUse};
use gateway::{CertificatePair, PrivateKeyPem};
use model::{
    id::{AppId, Digest, Name},
    object::{TLS_CERTIFICATE, TLS_KEY},
    redaction::Redactor,
};
use serde::{Deserialize, Serialize};

use crate::assignment::state::AssignmentState;

/// The secret values of one program by environment or configuration name.
pub type SecretValues = BTreeMap<String, SecretText>;

/// TLS certificates by the host of their route.
pub type RouteCertificates = Vec<(String, CertificatePair)>;

/// The secret values of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretStore {
    apps: BTreeMap<AppId, Arc<Vec<AssignedSecret>>>,
}

/// The secret values of an assignment.
#[derive(Debug)]
pub struct SecretUpdate {
    whole: bool,
    apps: Vec<(AppId, Vec<AssignedSecret>)>,
    gone: Vec<AppId>,
}

/// Why a program has not all of its secret values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MissingSecret {
    /// No server has sent them since this worker started.
    NotReceived {
        /// Their names, sorted and without duplicates.
        secrets: Vec<Name>,
    },
    /// The value is no text.
    NotText { secret: Name, key: String },
}

impl fmt::Display for MissingSecret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReceived { secrets } => {
                let names: Vec<_> = secrets.iter().map(|name| format!("`{name}`")).collect();
                let word = if let [_] = names.as_slice() { "secret" } else { "secrets" };
                write!(out, "waits for the {word} {} from a server", names.join(", "))
            }
            Self::NotText { secret, key } => {
                write!(out, "the value `{key}` of the Secret `{secret}` is not text, and components can only read text values")
            }
        }
    }
}

/// Creates the redactor for the text of a program that has these `values`.
pub fn redactor(values: &SecretValues) -> Redactor {
    Redactor::new(values.values().map(SecretText::reveal))
}

/// Removes the secret values from `part`, which may then be written to disk.
pub fn take_secrets(part: &mut AssignmentPart) -> SecretUpdate {
    let apps = part.apps.iter_mut().map(|app| (app.app.clone(), std::mem::take(&mut app.secrets)));
    SecretUpdate { apps: apps.collect(), whole: part.since.is_none(), gone: part.gone.clone() }
}

impl SecretStore {
    /// Applies the secret values of an accepted assignment. Returns whether anything has changed.
    pub fn apply(&mut self, update: SecretUpdate) -> bool {
        let mut gone = update.gone;
        if update.whole {
            let named: BTreeSet<&AppId> = update.apps.iter().map(|(app, _)| app).collect();
            gone = self.apps.keys().filter(|app| !named.contains(app)).cloned().collect();
        }
        let mut is_changed = false;
        for (app, secrets) in gone.into_iter().map(|app| (app, Vec::new())).chain(update.apps) {
            is_changed |= self.apps.get(&app).map_or(&[][..], |known| known) != secrets;
            if secrets.is_empty() {
                self.apps.remove(&app);
            } else {
                self.apps.insert(app, Arc::new(secrets));
            }
        }
        is_changed
    }

    pub fn has_app(&self, app: &AppId) -> bool {
        self.apps.contains_key(app)
    }

    /// Whether the values of every app that uses Secrets are here. The values of an app arrive together.
    pub fn covers(&self, state: &AssignmentState) -> bool {
        state.apps().iter().all(|(app, part)| {
            self.has_app(app)
                || (part.programs.iter().all(|program| program.secrets.is_empty())
                    && part.all_routes().all(|route| route.certificate.is_none() && route.api_keys.is_none()))
        })
    }

    /// Adds the known values to the apps of `part`, which was read from disk.
    pub fn restore_into(&self, part: &mut AssignmentPart) {
        for app in &mut part.apps {
            app.secrets = self.apps.get(&app.app).map(|secrets| secrets.to_vec()).unwrap_or_default();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.apps.is_empty()
    }

    /// The secret values of `program`.
    pub fn values(&self, program: &AssignedProgram) -> Result<SecretValues, MissingSecret> {
        let app = &program.component.app;
        let found = |wanted: &SecretUse| self.version(app, &wanted.secret, wanted.version);
        let absent: BTreeSet<_> = program.secrets.iter().filter(|wanted| found(wanted).is_none()).map(|wanted| &wanted.secret).collect();
        if !absent.is_empty() {
            return Err(MissingSecret::NotReceived { secrets: absent.into_iter().cloned().collect() });
        }
        let value = |wanted: &SecretUse| {
            let value = found(wanted).and_then(|of| of.values.get(&wanted.key)).cloned();
            let no_text = || MissingSecret::NotText { secret: wanted.secret.clone(), key: wanted.key.clone() };
            Ok((wanted.name.clone(), value.ok_or_else(no_text)?))
        };
        program.secrets.iter().map(value).collect()
    }

    /// The certificates of all routes whose Secrets are here.
    pub fn certificates(&self, state: &AssignmentState) -> RouteCertificates {
        let apps = self.apps.keys().filter_map(|app| state.apps().get_key_value(app));
        let routes = apps.flat_map(|(app, part)| part.all_routes().map(move |route| (app, route)));
        let pair =
            |(app, route): (&AppId, &api::node::AssignedRoute)| Some((route.host.clone(), self.pair(app, route.certificate.as_ref()?)?));
        routes.filter_map(pair).collect()
    }

    /// The names of the API keys in `wanted` by their digests, once the Secret is here.
    pub fn api_keys(&self, app: &AppId, wanted: &SecretVersionUse) -> Option<Vec<([u8; 32], String)>> {
        let key = |(name, digest): (&String, &SecretText)| {
            Some((digest.reveal().parse::<Digest>().ok()?.0, name.strip_prefix(API_KEY_PREFIX)?.to_owned()))
        };
        Some(self.version(app, &wanted.secret, wanted.version)?.values.iter().filter_map(key).collect())
    }

    fn pair(&self, app: &AppId, wanted: &SecretVersionUse) -> Option<CertificatePair> {
        let values = &self.version(app, &wanted.secret, wanted.version)?.values;
        let chain = values.get(TLS_CERTIFICATE)?.reveal();
        let key = values.get(TLS_KEY)?.reveal();
        let name = format!("secret/{}/{}", app.namespace, wanted.secret);
        Some(CertificatePair { name, chain: chain.to_owned(), key: PrivateKeyPem::new(key.to_owned()) })
    }

    fn version(&self, app: &AppId, secret: &Name, version: u64) -> Option<&AssignedSecret> {
        self.apps.get(app)?.iter().find(|known| known.secret == *secret && known.version == version)
    }
}

#[cfg(test)]
mod tests {
    use api::node::Wanted;
    use model::id::Generation;

    use super::*;
    use crate::fixtures::{assignment, place, route};

    fn secret(version: u64, value: &str) -> AssignedSecret {
        let values = [("password".to_owned(), SecretText::new(value.to_owned()))].into();
        AssignedSecret { secret: "db".parse().unwrap(), version, values }
    }

    fn wanting(version: u64, key: &str) -> AssignedProgram {
        let wanted = SecretUse { name: "PASSWORD".into(), secret: "db".parse().unwrap(), version, key: key.into() };
        AssignedProgram { secrets: vec![wanted], ..place("hello/web", 1, 7, Wanted::Run) }
    }

    fn part(generation: u64, program: AssignedProgram, secrets: Vec<AssignedSecret>) -> AssignmentPart {
        let mut part = AssignmentPart::from(assignment(generation, vec![program]));
        part.apps[0].secrets = secrets;
        part
    }

    fn not_here() -> MissingSecret {
        MissingSecret::NotReceived { secrets: vec!["db".parse().unwrap()] }
    }

    #[test]
    fn missing_secret_is_listed_once() {
        let mut program = wanting(1, "password");
        program.secrets.push(SecretUse { name: "USER".into(), key: "user".into(), ..program.secrets[0].clone() });
        let message = |program: &AssignedProgram| SecretStore::default().values(program).unwrap_err().to_string();
        assert_eq!(message(&program), "waits for the secret `db` from a server");
        program.secrets.push(SecretUse { name: "KEY".into(), secret: "api".parse().unwrap(), ..program.secrets[0].clone() });
        assert_eq!(message(&program), "waits for the secrets `api`, `db` from a server");
    }

    #[test]
    fn removes_values_from_assignment_and_finds_them_by_version() {
        let mut offered = part(1, wanting(2, "password"), vec![secret(2, "canary")]);
        let update = take_secrets(&mut offered);
        assert!(!serde_json::to_string(&offered).unwrap().contains("canary"), "the saved assignment has no secrets");
        let mut store = SecretStore::default();
        assert_eq!(store.values(&wanting(2, "password")), Err(not_here()));
        assert!(store.apply(update));
        assert_eq!(store.values(&wanting(2, "password")).unwrap()["PASSWORD"].reveal(), "canary");
        assert_eq!(store.values(&wanting(1, "password")), Err(not_here()));
        assert!(matches!(store.values(&wanting(2, "picture")), Err(MissingSecret::NotText { .. })));
        assert!(!format!("{store:?}").contains("canary"), "a value is not shown");
        let mut saved = part(1, wanting(2, "password"), Vec::new());
        store.restore_into(&mut saved);
        assert_eq!(saved.apps[0].secrets, [secret(2, "canary")]);
        let change = AssignmentPart { since: Some(Generation(1)), ..part(2, wanting(3, "password"), vec![secret(3, "new")]) };
        assert!(store.apply(take_secrets(&mut change.clone())) && !store.apply(take_secrets(&mut change.clone())));
        assert_eq!(store.values(&wanting(3, "password")).unwrap()["PASSWORD"].reveal(), "new");
        let gone = AssignmentPart { apps: Vec::new(), gone: vec!["hello".parse().unwrap()], ..change };
        assert!(store.apply(take_secrets(&mut gone.clone())) && store.is_empty());
    }

    #[test]
    fn an_assignment_is_covered_once_the_secrets_of_its_programs_and_routes_are_here() {
        let used = Some(SecretVersionUse { secret: "db".parse().unwrap(), version: 1 });
        let plain = || place("hello/web", 1, 7, Wanted::Run);
        for (program, certificate, api_keys, is_covered) in [
            (plain(), None, None, true),
            (wanting(1, "password"), None, None, false),
            (plain(), used.clone(), None, false),
            (plain(), None, used, false),
        ] {
            let mut offered = part(1, program, vec![secret(1, "x")]);
            offered.apps[0].routes = vec![api::node::AssignedRoute { certificate, api_keys, ..route("a.test", "hello/web", 1) }];
            let (update, mut store, mut state) = (take_secrets(&mut offered), SecretStore::default(), AssignmentState::default());
            state.accept(offered).unwrap();
            assert_eq!(store.covers(&state), is_covered);
            store.apply(update);
            assert!(store.covers(&state));
        }
    }

    #[test]
    fn route_host_uses_certificate_of_its_secret() {
        let mut offered = part(1, place("hello/web", 1, 7, Wanted::Run), Vec::new());
        let mut tls = secret(4, "x");
        tls.values = [(TLS_CERTIFICATE, "chain"), (TLS_KEY, "key")].map(|(name, text)| (name.into(), SecretText::new(text.into()))).into();
        offered.apps[0].secrets = vec![tls];
        offered.apps[0].routes = vec![route("plain.test", "hello/web", 1), route("tls.test", "hello/web", 1)];
        offered.apps[0].routes[1].certificate = Some(SecretVersionUse { secret: "db".parse().unwrap(), version: 4 });
        let mut store = SecretStore::default();
        store.apply(take_secrets(&mut offered));
        let mut state = AssignmentState::default();
        state.accept(offered).unwrap();
        let found = store.certificates(&state);
        let shown: Vec<_> = found.iter().map(|(host, pair)| (host.as_str(), pair.name.as_str(), pair.chain.as_str())).collect();
        assert_eq!(shown, [("tls.test", "secret/default/db", "chain")]);
    }
}
