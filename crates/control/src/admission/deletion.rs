//! The preview of a deletion: the protections that the remaining apps lose.

use api::v1::DeletionPlan;
use model::id::AppId;
use state::State;

use crate::admission::protections::{self, Losses};

pub fn plan(state: &State, mut deletable: Vec<AppId>) -> DeletionPlan {
    deletable.retain(|app| state.app(app).is_some_and(|record| !record.protected));
    deletable.sort();
    deletable.dedup();
    let Losses { effects, uncertified } = protections::between_apps(state, &deletable.iter().collect(), &[]);
    let certified_host = |id: &AppId| {
        let app = state.revision(id, state.app(id)?.routed_revision()?)?.frozen.app()?;
        uncertified.iter().find(|host| app.routes().any(|(.., route)| route.certifies(host))).cloned()
    };
    let candidates = deletable.iter().filter(|_| !uncertified.is_empty());
    let certificate_owners = candidates.filter_map(|id| Some((id.clone(), certified_host(id)?))).collect();
    DeletionPlan { deletable, effects: effects.into_iter().collect(), certificate_owners }
}

#[cfg(test)]
mod tests {
    use model::{
        id::ObjectId,
        object::{TLS_CERTIFICATE, TLS_KEY},
    };
    use state::command::{Change, PutSecret, SealedBytes, SecretKind};

    use super::*;
    use crate::views::fixture;

    #[test]
    fn names_what_the_remaining_routes_lose_and_who_has_their_certificate() {
        let mut state = fixture::founded();
        let (id, sealed) = (ObjectId { namespace: "default".parse().unwrap(), name: "wild".parse().unwrap() }, SealedBytes(vec![0; 64]));
        let keys = [TLS_CERTIFICATE, TLS_KEY].map(str::to_owned).into();
        let secret = PutSecret { id, sealed, metadata: None, kind: SecretKind::Tls, keys, expected_version: None };
        fixture::apply(&mut state, fixture::user_command(Change::PutSecret(secret)));
        for (name, route) in [
            ("site", "host: a.test, tls: auto"),
            ("api", "host: a.test, path: /api"),
            ("blog", "host: a.test, path: /blog"),
            ("wild", "host: '*.b.test', tls: {secret: wild}"),
            ("below", "host: api.b.test"),
            ("own", "host: own.b.test, tls: auto"),
            ("deep", "host: a.deep.b.test"),
        ] {
            fixture::apply(&mut state, fixture::deploy(name, &format!("routes: [{{{route}}}]")));
            fixture::apply_plan(&mut state);
        }
        for (deleted, losing, owners) in [
            ("site blog", "a.test/api", "site"),
            ("site blog api none", "", ""),
            ("api", "", ""),
            ("wild", "api.b.test/", "wild"),
            ("wild below", "", ""),
            ("own", "", ""),
        ] {
            let plan = plan(&state, deleted.split(' ').map(|name| name.parse().unwrap()).collect());
            let expected = losing.split_whitespace().map(|url| format!("the route {url} loses the protection of `tls`"));
            assert_eq!(Vec::from_iter(plan.effects.iter().map(ToString::to_string)), Vec::from_iter(expected), "{deleted}");
            assert_eq!(plan.certificate_owners.keys().map(ToString::to_string).collect::<String>(), owners, "{deleted}");
            assert!(plan.deletable.iter().all(|app| state.app(app).is_some()), "{deleted}");
        }
    }
}
