//! Lists, describes and deletes configs, secrets, namespaces and members. Never requests the value of a secret.

use std::{collections::BTreeMap, fmt::Write as _};

use api::{
    client::Client,
    v1::{About, CertificateView, ConfigView, NamespaceView, SecretView},
};
use model::{
    Code,
    app::Metadata,
    cluster::CLUSTER_NAME,
    id::{Index, Name, ObjectId, Timestamp},
    kinds::Kind,
    manifest,
    object::{Config, ConfigSpec, Namespace, NamespaceSpec, ValueSource},
    problem::Problem,
};
use serde_json::{Value, json};

use super::member;
use crate::{
    commands::list_query::ListQuery,
    failure::Failure,
    output::{
        age::age,
        cluster::{self as views, NamespaceContents},
        format::Listing,
        sanitize::sanitize,
        table::indented,
        views::TableShape,
        yaml::to_yaml,
    },
    session::Session,
};

const OBJECTS_LISTED_MAX: usize = 10;

/// # Errors
/// E0402 when the named object does not exist.
pub async fn configs(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let mut configs = match &query.name {
        Some(name) => vec![config(name, session).await?],
        None => session.client().await?.configs(namespace_filter(query, session).as_ref()).await?.items,
    };
    configs.retain(|config| query.selects(&config.about.labels));
    let names = configs.iter().map(|config| format!("config/{}", config.name)).collect();
    Ok(Listing {
        table: views::configs(&configs, query.shape),
        objects: configs.iter().map(config_object).collect(),
        names,
        single: query.name.is_some(),
    })
}

/// Secrets, without their values.
pub async fn secrets(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let mut secrets = match &query.name {
        Some(name) => vec![secret(name, session).await?],
        None => session.client().await?.secrets(namespace_filter(query, session).as_ref()).await?.items,
    };
    secrets.retain(|secret| query.selects(&secret.about.labels));
    let names = secrets.iter().map(|secret| format!("secret/{}", secret.name)).collect();
    Ok(Listing {
        table: views::secrets(&secrets, query.shape),
        objects: secrets.iter().map(secret_object).collect(),
        names,
        single: query.name.is_some(),
    })
}

pub async fn members(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let mut cluster = session.client().await?.cluster().await?;
    if let Some(name) = &query.name {
        cluster.members.retain(|member| member.name == *name);
        if cluster.members.is_empty() {
            return Err(not_found(Kind::Member, name));
        }
    }
    Ok(Listing { single: query.name.is_some(), ..member::listing(&cluster, query.shape) })
}

/// The Cluster object, in the form in which it can be applied again.
pub async fn cluster(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    if let Some(name) = query.name.as_ref().filter(|name| *name != CLUSTER_NAME) {
        return Err(not_found(Kind::Cluster, name));
    }
    let cluster = session.client().await?.settings().await?.cluster;
    let shape = TableShape { namespaces: false, ..query.shape };
    let mut table = shape.table(&["issuer", "email", "trusted proxies"], &[]);
    let spec = &cluster.spec;
    shape.row(
        &mut table,
        None,
        [spec.acme_directory().to_owned(), spec.acme_email().unwrap_or_default().to_owned(), spec.trusted_proxies.join(",")],
        [],
    );
    Ok(Listing { table, objects: vec![manifest::cluster_to_value(&cluster)], names: vec![format!("cluster/{CLUSTER_NAME}")], single: true })
}

/// Declared namespaces, and those that contain objects.
pub async fn namespaces(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let client = session.client().await?;
    let apps = client.workloads(None).await?.into_iter().map(|app| app.metadata.namespace);
    let configs = client.configs(None).await?.items.into_iter().map(|config| config.namespace);
    let secrets = client.secrets(None).await?.items.into_iter().map(|secret| secret.namespace);
    let mut found = count_objects(apps, configs, secrets);
    for store in client.stores(None).await?.items {
        found.entry(store.namespace).or_default();
    }
    for queue in client.queues(None).await?.items {
        found.entry(queue.namespace).or_default();
    }
    for volume in client.volumes(None).await?.items {
        found.entry(volume.namespace).or_default();
    }
    let records: BTreeMap<Name, NamespaceView> =
        client.namespaces().await?.items.into_iter().map(|record| (record.name.clone(), record)).collect();
    records.keys().for_each(|name| found.entry(name.clone()).or_default().ceilings = true);
    let none = BTreeMap::new();
    found.retain(|name, _| query.selects(records.get(name).map_or(&none, |record| &record.about.labels)));
    if let Some(name) = &query.name {
        found.retain(|namespace, _| namespace.as_str() == name);
        if found.is_empty() {
            return Err(not_found(Kind::Namespace, name));
        }
    }
    let names = found.keys().map(|name| format!("namespace/{name}")).collect();
    let objects = found.iter().map(|(name, contents)| namespace_object(name, records.get(name), contents)).collect();
    Ok(Listing { table: views::namespaces(&found, query.shape), objects, names, single: query.name.is_some() })
}

/// A Config in the form in which it can be applied again.
fn config_object(config: &ConfigView) -> Value {
    let data = config.data.iter().map(|(key, value)| (key.clone(), ValueSource::Text(value.clone()))).collect();
    let metadata = metadata((&config.namespace, &config.name), &config.about, config.version);
    let mut object = manifest::config_to_value(&Config { metadata, spec: ConfigSpec { data } });
    object["status"] = json!({"createdAt": config.created_at, "changedAt": config.changed_at});
    object
}

/// A Secret as a manifest without values; its keys and versions are in the status.
fn secret_object(secret: &SecretView) -> Value {
    let metadata = metadata((&secret.namespace, &secret.name), &secret.about, secret.version);
    let mut object = manifest::config_to_value(&Config { metadata, spec: ConfigSpec { data: BTreeMap::new() } });
    object["kind"] = json!(Kind::Secret.name());
    object["spec"] = json!({"type": secret.kind});
    object["status"] = json!({"keys": secret.keys, "versions": secret.versions});
    if let Some(certificate) = &secret.certificate {
        object["status"]["certificate"] = json!(certificate);
    }
    object
}

/// A Namespace in the form in which it can be applied again. It may exist without a declaration.
fn namespace_object(name: &Name, record: Option<&NamespaceView>, contents: &NamespaceContents) -> Value {
    let none = (About::default(), Index(0), NamespaceSpec::default());
    let (about, version, spec) = record.map_or(none, |record| (record.about.clone(), record.version, record.spec.clone()));
    let metadata = metadata((&Name::default_namespace(), name), &about, version);
    let mut object = manifest::namespace_to_value(&Namespace { metadata, spec, omitted: Default::default() });
    object["status"] = json!({"lives": contents});
    object
}

pub(crate) fn metadata((namespace, name): (&Name, &Name), about: &About, version: Index) -> Metadata {
    let About { labels, annotations, protected } = about.clone();
    Metadata { name: name.clone(), namespace: namespace.clone(), labels, annotations, protected, resource_version: Some(version) }
}

fn count_objects(
    apps: impl Iterator<Item = Name>,
    configs: impl Iterator<Item = Name>,
    secrets: impl Iterator<Item = Name>,
) -> BTreeMap<Name, NamespaceContents> {
    let mut found = BTreeMap::<Name, NamespaceContents>::new();
    apps.for_each(|namespace| found.entry(namespace).or_default().apps += 1);
    configs.for_each(|namespace| found.entry(namespace).or_default().configs += 1);
    secrets.for_each(|namespace| found.entry(namespace).or_default().secrets += 1);
    found
}

/// Describes a config or a secret, without secret values.
pub async fn describe(kind: Kind, name: &str, session: &Session, now: Timestamp) -> Result<String, Failure> {
    match kind {
        Kind::Config => Ok(config_text(&config(name, session).await?, now)),
        _ => Ok(secret_text(&secret(name, session).await?, now)),
    }
}

/// Deletes the object `id` unless it changed since it was read. A namespace is identified by its name alone.
///
/// # Errors
/// E0403 when it changed, E0417 when another object still uses it.
pub async fn delete(kind: Kind, id: &ObjectId, session: &Session) -> Result<(), Failure> {
    let client = session.client().await?;
    let ObjectId { namespace, name } = id;
    match kind {
        Kind::Config => {
            let found = client.config(namespace, name).await?;
            client.delete_config(namespace, name, Some(found.version)).await?;
        }
        Kind::Namespace => {
            let all = client.namespaces().await?.items;
            let Some(found) = all.into_iter().find(|known| known.name == *name) else { return Err(explain_undeclared(name, client).await) };
            client.delete_namespace(name, Some(found.version)).await?;
        }
        _ => {
            let all = client.secrets(Some(namespace)).await?.items;
            let found = all.into_iter().find(|known| known.name == *name).ok_or_else(|| not_found(kind, name.as_str()))?;
            client.delete_secret(namespace, name, Some(found.version)).await?;
        }
    }
    Ok(())
}

/// Why namespace `name` cannot be deleted: it does not exist, or only because of the objects in it.
async fn explain_undeclared(name: &Name, client: &Client) -> Failure {
    // Lists the caller may not read are left out.
    let apps =
        client.workloads(Some(name)).await.into_iter().flatten().map(|app| format!("{}/{}", app.kind.to_lowercase(), app.metadata.name));
    let configs = client.configs(Some(name)).await.into_iter().flat_map(|list| list.items).map(|config| format!("config/{}", config.name));
    let secrets = client.secrets(Some(name)).await.into_iter().flat_map(|list| list.items).map(|secret| format!("secret/{}", secret.name));
    let stores = client.stores(Some(name)).await.into_iter().flat_map(|list| list.items).map(|store| format!("store/{}", store.name));
    let queues = client.queues(Some(name)).await.into_iter().flat_map(|list| list.items).map(|queue| format!("queue/{}", queue.name));
    let volumes = client.volumes(Some(name)).await.into_iter().flat_map(|list| list.items).map(|volume| format!("volume/{}", volume.name));
    undeclared_failure(name, &apps.chain(configs).chain(secrets).chain(stores).chain(queues).chain(volumes).collect::<Vec<_>>())
}

fn undeclared_failure(name: &Name, contents: &[String]) -> Failure {
    let named = contents.iter().take(OBJECTS_LISTED_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    let more = match contents.len().saturating_sub(OBJECTS_LISTED_MAX) {
        _ if contents.is_empty() => return not_found(Kind::Namespace, name.as_str()),
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let problem = Problem::new(Code::E0402, format!("namespace `{name}` is not declared: it exists only because of {named}{more}"));
    Failure::from_problem(problem.help("delete these objects to remove it"))
}

async fn config(name: &str, session: &Session) -> Result<ConfigView, Failure> {
    Ok(session.client().await?.config(&session.namespace(), &parse_name(Kind::Config, name)?).await?)
}

/// # Errors
/// E0402 when the secret does not exist.
pub async fn secret(name: &str, session: &Session) -> Result<SecretView, Failure> {
    let wanted = parse_name(Kind::Secret, name)?;
    find_secret(&wanted, session).await?.ok_or_else(|| not_found(Kind::Secret, name))
}

pub async fn find_secret(name: &Name, session: &Session) -> Result<Option<SecretView>, Failure> {
    let all = session.client().await?.secrets(Some(&session.namespace())).await?.items;
    Ok(all.into_iter().find(|secret| secret.name == *name))
}

pub(crate) fn namespace_filter(query: &ListQuery, session: &Session) -> Option<Name> {
    (!query.all_namespaces).then(|| session.namespace())
}

/// # Errors
/// A usage failure with the rule for names.
pub fn parse_name(kind: Kind, name: &str) -> Result<Name, Failure> {
    name.parse::<Name>()
        .map_err(|error| Failure::usage(format!("`{name}` is not a valid name of a {}: {}", kind.singular(), error.rule), ""))
}

pub fn not_found(kind: Kind, name: &str) -> Failure {
    let problem = Problem::new(Code::E0402, format!("{} `{name}` does not exist", kind.singular()));
    let everywhere = if matches!(kind, Kind::Node | Kind::Namespace | Kind::Member) { "" } else { " -A" };
    Failure::from_problem(problem.help(format!("`shoal get {}s{everywhere}` lists the existing ones", kind.singular())))
}

fn config_text(config: &ConfigView, now: Timestamp) -> String {
    let mut text = header(&config.name, &config.namespace);
    let _ = writeln!(text, "Version:     {}", config.version);
    let _ = writeln!(text, "Created:     {} ({} ago)", config.created_at, age(config.created_at.0, now));
    let _ = writeln!(text, "Changed:     {} ({} ago)", config.changed_at, age(config.changed_at.0, now));
    let _ = write!(text, "\nValues:\n{}", indented(&sanitize(&to_yaml(&json!(config.data)))));
    text
}

fn secret_text(secret: &SecretView, now: Timestamp) -> String {
    let mut text = header(&secret.name, &secret.namespace);
    let _ = writeln!(text, "Type:        {}", secret.kind);
    let _ = writeln!(text, "Keys:        {}", secret.keys.join(", "));
    if let Some(CertificateView { hosts, expires_at, .. }) = &secret.certificate {
        let _ = writeln!(text, "Hosts:       {}", hosts.join(", "));
        let _ = writeln!(text, "Expires:     {expires_at} ({})", views::expires_in(*expires_at, now));
    }
    let _ = write!(text, "\nVersions:\n{}", indented(&views::secret_versions(&secret.versions, now).render(None)));
    text
}

pub(crate) fn header(name: &Name, namespace: &Name) -> String {
    format!("Name:        {name}\nNamespace:   {namespace}\n")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn later() -> Timestamp {
        let made: api::time::Time = "2026-01-01T00:00:00.000Z".parse().expect("a time");
        Timestamp(made.millis() + 192_000)
    }

    #[test]
    fn describes_config_values_and_secret_versions() {
        let config: ConfigView =
            serde_json::from_value(json!({"namespace": "default", "name": "flags", "data": {"a": "1", "b": "two\nlines"},
            "version": 9, "createdAt": "2026-01-01T00:00:00.000Z", "changedAt": "2026-01-01T00:03:00.000Z"}))
            .expect("valid API JSON");
        expect![[r#"
            Name:        flags
            Namespace:   default
            Version:     9
            Created:     2026-01-01T00:00:00.000Z (3m12s ago)
            Changed:     2026-01-01T00:03:00.000Z (12s ago)

            Values:
              a: "1"
              b: "two\nlines""#]]
        .assert_eq(&config_text(&config, later()));
        let secret: SecretView =
            serde_json::from_value(json!({"namespace": "team", "name": "db", "type": "opaque", "keys": ["password", "user"],
            "version": 71, "versions": [{"number": 1, "at": "2026-01-01T00:00:12.000Z", "by": "ci"}]}))
            .expect("valid API JSON");
        expect![[r#"
            Name:        db
            Namespace:   team
            Type:        opaque
            Keys:        password, user

            Versions:
              VERSION   AGE   BY   AT
              1         3m    ci   2026-01-01T00:00:12.000Z"#]]
        .assert_eq(&secret_text(&secret, later()));
        let certificate = CertificateView {
            hosts: vec!["a.test".to_owned(), "*.b.test".to_owned()],
            begins_at: "2025-01-01T00:00:00.000Z".parse().expect("a time"),
            expires_at: "2026-01-10T00:00:00.000Z".parse().expect("a time"),
        };
        let text = secret_text(&SecretView { certificate: Some(certificate), ..secret }, later());
        assert!(text.contains("Hosts:       a.test, *.b.test\nExpires:     2026-01-10T00:00:00.000Z (in 8d"), "{text}");
    }

    #[test]
    fn not_found_suggests_listing_all_namespaces() {
        let message = |kind| not_found(kind, "none").render(false);
        assert!(message(Kind::Secret).contains("secret `none` does not exist") && message(Kind::Secret).contains("`shoal get secrets -A`"));
        assert!(message(Kind::Node).contains("`shoal get nodes`"), "nodes are not namespaced");
    }

    #[test]
    fn undeclared_namespace_lists_its_objects() {
        let message = |count: usize| {
            let contents: Vec<String> = (0..count).map(|number| format!("app/a{number}")).collect();
            undeclared_failure(&"team".parse().expect("a name"), &contents).render(false)
        };
        assert!(message(0).contains("namespace `team` does not exist"));
        assert!(message(2).contains("namespace `team` is not declared: it exists only because of app/a0, app/a1\n"), "{}", message(2));
        assert!(message(12).contains("app/a9 and 2 more\n"), "{}", message(12));
    }

    #[test]
    fn counts_objects_per_namespace() {
        let names = |all: &[&str]| all.iter().map(|name| name.parse().expect("a name")).collect::<Vec<Name>>().into_iter();
        let found = count_objects(names(&["a", "a"]), names(&[]), names(&["a", "b"]));
        let shown: Vec<_> =
            found.iter().map(|(name, contents)| (name.as_str(), contents.apps, contents.configs, contents.secrets)).collect();
        assert_eq!(shown, [("a", 2, 0, 1), ("b", 0, 0, 1)]);
    }
}
