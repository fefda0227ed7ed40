//! Tables of members, tokens, secrets, configs, namespaces and the audit log. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use api::{
    time::Time,
    v1::{
        ApiRole, ApiTokenView, AuditView, ClusterView, ConfigView, JoinRole, JoinTokenView, MemberRole, MemberView, SecretVersionView,
        SecretView,
    },
};
use model::{
    id::{AppId, Name, Timestamp},
    placement::RegionName,
};

use super::{
    age::{age, brief, span},
    table::Table,
    views::TableShape,
};

/// The outcome of an audit entry that is written before the change.
const BEGUN: &str = "begun";

pub fn members(members: &[MemberView], shape: TableShape) -> Table {
    let shape = TableShape { namespaces: false, ..shape };
    let mut columns = vec!["name", "role", "leader", "address", "behind", "heard"];
    let is_spread = members.windows(2).any(|pair| (&pair[0].region, &pair[0].zone) != (&pair[1].region, &pair[1].zone));
    columns.extend(["region", "zone"].into_iter().filter(|_| is_spread));
    let mut table = shape.table(&columns, &["id"]);
    for member in members {
        let usual = [
            member.name.clone(),
            member_role(member.role).to_owned(),
            if member.leader { "yes".to_owned() } else { String::new() },
            member.address.clone(),
            member.behind.map(|entries| entries.to_string()).unwrap_or_default(),
            member.heard.map(|ago| heard_text(ago.duration())).unwrap_or_default(),
        ];
        let place = [member.region.clone(), member.zone.clone()].into_iter().filter(|_| is_spread);
        shape.row(&mut table, None, usual.into_iter().chain(place), [member.id.to_string()]);
    }
    table
}

pub fn member_role(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Voter => "voter",
        MemberRole::Learner => "learner",
    }
}

pub fn heard_text(ago: Duration) -> String {
    if ago < Duration::from_secs(60) { brief(ago) } else { span(ago) }
}

/// The fault tolerance, and how to restore it when it is 0.
pub fn tolerance(cluster: &ClusterView) -> String {
    let repair = match cluster.unavailable.join(", ") {
        names if names.is_empty() => names,
        names => format!("; not replicating: {names}. Check their disks and logs, restart them, or remove them with --lost"),
    };
    match cluster.tolerates {
        0 if cluster.leader.is_none() => {
            "there is no leader, so nothing can be changed: start the missing servers; if their addresses changed, start one server \
             with   --join HOST   and the new address of another server; if most are permanently lost, use   shoal recover"
                .to_owned()
        }
        0 if cluster.members.iter().all(|member| member.address.is_empty()) => {
            "cannot tolerate the loss of any member: this server has no peer port, so no other server can join; use `shoal server`"
                .to_owned()
        }
        0 if cluster.stores_lack_leader => {
            "Stores, Queues and Volumes have no leader, so they are unavailable: start the missing servers, and check the logs and disks of \
             the others"
                .to_owned()
        }
        0 if !cluster.unavailable.is_empty() => format!("cannot tolerate the loss of another member{repair}"),
        0 if cluster.members.iter().filter(|member| member.role == MemberRole::Voter).count() > 2 => {
            "cannot tolerate the loss of another member: wait for new servers, and restart silent members or remove them with --lost"
                .to_owned()
        }
        0 if cluster.members.len() > 2 => {
            "cannot tolerate the loss of any member yet: wait until the learners have caught up and vote".to_owned()
        }
        0 => "cannot tolerate the loss of any member; next: shoal join-token create server".to_owned(),
        1 => format!("tolerates the loss of 1 member{repair}"),
        more => format!("tolerates the loss of {more} members{repair}"),
    }
}

/// Which loss of many servers at once the cluster would survive. None while all of them are in one zone.
pub fn survival(cluster: &ClusterView) -> Option<String> {
    let view = cluster.survival.as_ref()?;
    let has_regions = cluster.members.windows(2).any(|pair| pair[0].region != pair[1].region);
    let (domain, fatal) = if has_regions { ("region", &view.fatal_regions) } else { ("zone", &view.fatal_zones) };
    if fatal.is_empty() {
        return Some(format!("survives the loss of any one {domain}"));
    }
    let names: Vec<String> = fatal.iter().map(|name| RegionName(name).to_string()).collect();
    let remedy = match () {
        () if view.can_spread => "next: shoal member spread".to_owned(),
        () if view.stores_are_moving => "the voters for Stores, Queues and Volumes are still being reassigned".to_owned(),
        () => format!("that requires working servers in three {domain}s"),
    };
    Some(format!("does not survive the loss of {domain} {}; {remedy}", names.join(" or ")))
}

/// How many of `voters` may fail while a quorum remains.
pub fn tolerated_losses(voters: usize) -> usize {
    voters.saturating_sub(1) / 2
}

pub fn join_tokens(tokens: &[JoinTokenView], shape: TableShape) -> Table {
    let shape = TableShape { namespaces: false, ..shape };
    let mut table = shape.table(&["id", "role", "expires", "uses", "by", "note"], &["at"]);
    for token in tokens {
        let usual = [
            token.id.clone(),
            join_role(token.role).to_owned(),
            expires_in(token.expires_at, shape.now),
            token.uses_left.map_or_else(|| "any".to_owned(), |uses| format!("{uses} left")),
            token.by.clone(),
            token.note.clone(),
        ];
        shape.row(&mut table, None, usual, [token.expires_at.to_string()]);
    }
    table
}

pub fn join_role(role: JoinRole) -> &'static str {
    match role {
        JoinRole::Server => "server",
        JoinRole::Worker => "worker",
    }
}

pub fn tokens(tokens: &[ApiTokenView], shape: TableShape) -> Table {
    let shape = TableShape { namespaces: false, ..shape };
    let mut table = shape.table(&["name", "id", "role", "namespace", "expires", "by"], &["at"]);
    for token in tokens {
        let usual = [
            token.name.clone(),
            token.id.clone(),
            api_role(token.role).to_owned(),
            token.namespace.as_ref().map_or_else(|| "all".to_owned(), Name::to_string),
            expires_in(token.expires_at, shape.now),
            token.by.clone(),
        ];
        shape.row(&mut table, None, usual, [token.expires_at.to_string()]);
    }
    table
}

pub fn api_role(role: ApiRole) -> &'static str {
    match role {
        ApiRole::Viewer => "viewer",
        ApiRole::Deployer => "deployer",
        ApiRole::Admin => "admin",
    }
}

/// Oldest first. A change whose start and end are both logged has one row.
pub fn audit(changes: &[AuditView], shape: TableShape) -> Table {
    let shape = TableShape { namespaces: false, ..shape };
    let mut table = shape.table(&["age", "by", "verb", "object", "outcome"], &["token", "sequence", "at"]);
    let key = |change: &AuditView| (change.by.clone(), change.verb.clone(), change.object.clone());
    // From newest to oldest, so that the end of each change is known when its start is reached.
    let mut ended = BTreeSet::new();
    let mut shown = Vec::new();
    for change in changes.iter().rev() {
        let is_begun = change.outcome == BEGUN;
        if !is_begun {
            ended.insert(key(change));
        }
        if !is_begun || !ended.remove(&key(change)) {
            shown.push(change);
        }
    }
    for change in shown.into_iter().rev() {
        let usual = [age(change.at.0, shape.now), change.by.clone(), change.verb.clone(), change.object.clone(), change.outcome.clone()];
        let token = change.token.clone().unwrap_or_else(|| "-".to_owned());
        shape.row(&mut table, None, usual, [token, change.sequence.to_string(), change.at.to_string()]);
    }
    table
}

pub fn configs(configs: &[ConfigView], shape: TableShape) -> Table {
    let mut table = shape.table(&["name", "keys", "version", "age"], &["changed"]);
    for config in configs {
        let usual = [config.name.to_string(), keys(config.data.keys()), config.version.to_string(), age(config.created_at.0, shape.now)];
        shape.row(&mut table, Some(&object_id(&config.namespace, &config.name)), usual, [age(config.changed_at.0, shape.now)]);
    }
    table
}

/// `VERSION` counts how often the values were set.
pub fn secrets(secrets: &[SecretView], shape: TableShape) -> Table {
    let mut table = shape.table(&["name", "type", "keys", "version", "age", "expires"], &["by", "kept"]);
    for secret in secrets {
        let newest = secret.versions.first();
        let usual = [
            secret.name.to_string(),
            secret.kind.clone(),
            keys(secret.keys.iter()),
            newest.map(|version| version.number.to_string()).unwrap_or_default(),
            newest.map(|version| age(version.at.0, shape.now)).unwrap_or_default(),
            secret.certificate.as_ref().map(|certificate| expires_in(certificate.expires_at, shape.now)).unwrap_or_default(),
        ];
        let wide = [newest.map(|version| version.by.clone()).unwrap_or_default(), secret.versions.len().to_string()];
        shape.row(&mut table, Some(&object_id(&secret.namespace, &secret.name)), usual, wide);
    }
    table
}

/// Stored versions, newest first.
pub fn secret_versions(versions: &[SecretVersionView], now: Timestamp) -> Table {
    let mut table = Table::new(["version", "age", "by", "at"]);
    for version in versions {
        table.row([version.number.to_string(), age(version.at.0, now), version.by.clone(), version.at.to_string()]);
    }
    table
}

/// The number of objects in a namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct NamespaceContents {
    pub apps: usize,
    pub configs: usize,
    pub secrets: usize,
    /// Whether it has a quota.
    #[serde(skip)]
    pub ceilings: bool,
}

pub fn namespaces(namespaces: &BTreeMap<Name, NamespaceContents>, shape: TableShape) -> Table {
    let shape = TableShape { namespaces: false, ..shape };
    let mut table = shape.table(&["name", "apps", "configs", "secrets", "ceilings"], &[]);
    for (name, contents) in namespaces {
        let ceilings = if contents.ceilings { "yes" } else { "" };
        let counts = [contents.apps, contents.configs, contents.secrets].map(|count| count.to_string());
        let [apps, configs, secrets] = counts;
        let usual = [name.to_string(), apps, configs, secrets, ceilings.to_owned()];
        shape.row(&mut table, None, usual, []);
    }
    table
}

/// The remaining validity.
pub fn expires_in(at: Time, now: Timestamp) -> String {
    let left = at.0.millis_since(now);
    if left == 0 { "expired".to_owned() } else { format!("in {}", span(Duration::from_millis(left))) }
}

fn keys<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names.map(String::as_str).collect::<Vec<_>>().join(",")
}

fn object_id(namespace: &Name, name: &Name) -> AppId {
    AppId { namespace: namespace.clone(), name: name.clone() }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};

    use super::*;

    fn shape(wide: bool, namespaces: bool) -> TableShape {
        let made: Time = "2026-01-01T00:00:00.000Z".parse().expect("a time");
        TableShape { wide, namespaces, now: Timestamp(made.millis() + 192_000) }
    }

    fn of<T: serde::de::DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).expect("valid API JSON")
    }

    fn check(table: &Table, expected: Expect) {
        expected.assert_eq(&table.render(None));
    }

    #[test]
    fn member_table_shows_leader_and_lag() {
        let all: Vec<MemberView> = of(json!([
            {"id": 1, "name": "one", "role": "voter", "leader": true, "address": "10.0.0.1:7071", "behind": 0, "heard": 0},
            {"id": 2, "name": "two", "role": "voter", "leader": false, "address": "10.0.0.2:7071", "behind": 3, "heard": 90},
            {"id": 9, "name": "new", "role": "learner", "leader": false, "address": "10.0.0.9:7071", "heard": 192_000},
        ]));
        check(
            &members(&all, shape(true, false)),
            expect![[r#"
                NAME   ROLE      LEADER   ADDRESS         BEHIND   HEARD   ID
                one    voter     yes      10.0.0.1:7071   0        0.0s    node-1
                two    voter     -        10.0.0.2:7071   3        0.1s    node-2
                new    learner   -        10.0.0.9:7071   -        3m12s   node-9"#]],
        );
    }

    #[test]
    fn tolerates_loss_of_a_minority() {
        for (voters, lost) in [(0, 0), (1, 0), (2, 0), (3, 1), (4, 1), (5, 2)] {
            assert_eq!(tolerated_losses(voters), lost, "{voters} voters");
        }
    }

    #[test]
    fn token_tables_show_role_and_expiry() {
        let joins: Vec<JoinTokenView> = of(json!([
            {"id": "k3v9q2ab", "role": "server", "expiresAt": "2026-01-01T01:03:12.000Z", "usesLeft": 2, "by": "ana@one", "note": "rack 7"},
            {"id": "aaaa2222", "role": "worker", "expiresAt": "2026-01-01T00:00:00.000Z", "by": "ana@one", "note": ""},
        ]));
        check(
            &join_tokens(&joins, shape(false, false)),
            expect![[r#"
                ID         ROLE     EXPIRES   USES     BY        NOTE
                k3v9q2ab   server   in 1h     2 left   ana@one   rack 7
                aaaa2222   worker   expired   any      ana@one   -"#]],
        );
        let people: Vec<ApiTokenView> = of(json!([
            {"id": "k3v9q2ab", "name": "ci", "role": "deployer", "namespace": "team", "expiresAt": "2026-04-01T00:00:00.000Z", "by": "ana"},
            {"id": "bbbb3333", "name": "ana", "role": "admin", "expiresAt": "2026-01-02T00:03:12.000Z", "by": "root@laptop"},
        ]));
        check(
            &tokens(&people, shape(true, false)),
            expect![[r#"
                NAME   ID         ROLE       NAMESPACE   EXPIRES     BY            AT
                ci     k3v9q2ab   deployer   team        in 89d23h   ana           2026-04-01T00:00:00.000Z
                ana    bbbb3333   admin      all         in 1d       root@laptop   2026-01-02T00:03:12.000Z"#]],
        );
    }

    #[test]
    fn secret_tables_contain_no_values() {
        let all: Vec<SecretView> = of(json!([
            {"namespace": "default", "name": "db", "type": "opaque", "keys": ["password", "user"], "version": 71,
             "versions": [{"number": 2, "at": "2026-01-01T00:02:12.000Z", "by": "ana"}, {"number": 1, "at": "2026-01-01T00:00:12.000Z", "by": "ci"}]},
            {"namespace": "default", "name": "web", "type": "tls", "keys": ["tls.crt", "tls.key"], "version": 9,
             "certificate": {"hosts": ["a.test"], "beginsAt": "2025-01-01T00:00:00.000Z", "expiresAt": "2026-01-03T00:03:12.000Z"},
             "versions": [{"number": 1, "at": "2026-01-01T00:00:12.000Z", "by": "ci"}]},
        ]));
        check(
            &secrets(&all, shape(true, true)),
            expect![[r#"
                NAMESPACE   NAME   TYPE     KEYS              VERSION   AGE   EXPIRES   BY    KEPT
                default     db     opaque   password,user     2         1m    -         ana   2
                default     web    tls      tls.crt,tls.key   1         3m    in 2d     ci    1"#]],
        );
        check(
            &secret_versions(&all[0].versions, shape(false, false).now),
            expect![[r#"
                VERSION   AGE   BY    AT
                2         1m    ana   2026-01-01T00:02:12.000Z
                1         3m    ci    2026-01-01T00:00:12.000Z"#]],
        );
    }

    #[test]
    fn config_audit_and_namespace_tables() {
        let all: Vec<ConfigView> = of(json!([{"namespace": "default", "name": "flags", "data": {"a": "1", "b": "2"}, "version": 9,
            "createdAt": "2026-01-01T00:00:00.000Z", "changedAt": "2026-01-01T00:03:00.000Z"}]));
        check(
            &configs(&all, shape(true, false)),
            expect![[r#"
                NAME    KEYS   VERSION   AGE     CHANGED
                flags   a,b    9         3m12s   12s"#]],
        );
        let changes: Vec<AuditView> = of(json!([
            {"sequence": 7, "at": "2026-01-01T00:03:00.000Z", "by": "ci", "token": "t7", "verb": "deploy", "object": "app/team/cart", "outcome": "done"},
        ]));
        check(
            &audit(&changes, shape(true, false)),
            expect![[r#"
                AGE   BY   VERB     OBJECT          OUTCOME   TOKEN   SEQUENCE   AT
                12s   ci   deploy   app/team/cart   done      t7      7          2026-01-01T00:03:00.000Z"#]],
        );
        let change = |sequence: u64, object: &str, outcome: &str| json!({"sequence": sequence, "at": "2026-01-01T00:03:00.000Z", "by": "ana", "verb": "remove", "object": object, "outcome": outcome});
        let twice = of::<Vec<AuditView>>(json!([change(1, "node/a", "begun"), change(2, "node/a", "done"), change(3, "node/b", "begun")]));
        check(
            &audit(&twice, shape(false, false)),
            expect![[r#"
                AGE   BY    VERB     OBJECT   OUTCOME
                12s   ana   remove   node/a   done
                12s   ana   remove   node/b   begun"#]],
        );
        let contents =
            BTreeMap::from([("team".parse().expect("a name"), NamespaceContents { apps: 2, configs: 0, secrets: 1, ceilings: true })]);
        check(
            &namespaces(&contents, shape(false, false)),
            expect![[r#"
                NAME   APPS   CONFIGS   SECRETS   CEILINGS
                team   2      0         1         yes"#]],
        );
    }
}
