//! Whether a Config, a Secret, a Namespace or the Cluster can be right. Owns every rule about their values, wherever they come from; must never say what a secret holds.

use serde::de::DeserializeOwned;

use super::{
    finding::{Check, Finding, Mark, clip},
    host::host,
    resources::memory_conflict,
};
use crate::{
    Code,
    cluster::{self, CLUSTER_NAME, Cluster},
    id::DEFAULT_NAMESPACE,
    kinds::Kind,
    limits,
    object::{Config, Namespace, Secret, SecretType, TLS_CERTIFICATE, TLS_KEY, ValueSource},
    omitted::Omitted,
    policy::Url,
    problem::{Problem, Problems},
    quantity::Bytes,
    queue::Queue,
    store::Store,
};

pub(super) const DATA_KEY_HELP: &str = "use letters, digits, `-`, `_` and `.`, at most 253 of them";

/// What is wrong with `config`.
pub(super) fn config(config: &Config) -> Vec<Finding> {
    let mut check = Check::default();
    check.metadata(&config.metadata);
    let name = format!("Config `{}`", config.metadata.name);
    data(&mut check, &name, &config.spec.data, limits::CONFIG_BYTES_MAX, limits::CONFIG_VALUE_BYTES_MAX);
    check.findings
}

/// What is wrong with `secret`.
pub(super) fn secret(secret: &Secret) -> Vec<Finding> {
    let mut check = Check::default();
    check.metadata(&secret.metadata);
    let name = format!("Secret `{}`", secret.metadata.name);
    data(&mut check, &name, &secret.spec.data, limits::SECRET_BYTES_MAX, limits::SECRET_BYTES_MAX);
    if secret.spec.kind == SecretType::Tls {
        for key in [TLS_CERTIFICATE, TLS_KEY].into_iter().filter(|key| !secret.spec.data.contains_key(*key)) {
            let problem = Problem::new(Code::E0105, format!("the {name} is of type tls and has no `{key}`"));
            check.add(problem.help(format!("add   {key}: {{fromFile: ./FILE.pem}}")), "spec.data".to_owned());
        }
    }
    check.findings
}

/// What is wrong with `namespace`.
pub(super) fn namespace(namespace: &Namespace) -> Vec<Finding> {
    let mut check = Check::default();
    check.metadata(&namespace.metadata);
    let (name, spec) = (&namespace.metadata.name, &namespace.spec);
    if namespace.metadata.namespace.as_str() != DEFAULT_NAMESPACE {
        let problem = Problem::new(Code::E0106, format!("the Namespace `{name}` cannot have a namespace"));
        check.add(problem.help("remove `namespace`"), "metadata.namespace".to_owned());
    }
    for (index, text) in spec.hosts.iter().flatten().enumerate() {
        if let Err(help) = host(text) {
            let problem = Problem::new(Code::E0106, format!("`{}` is not a host", clip(text)));
            check.add(problem.label("invalid").help(help), format!("spec.hosts[{index}]"));
        }
    }
    for (index, text) in spec.interfaces.iter().flatten().enumerate() {
        if !is_interface(text) {
            let problem = Problem::new(Code::E0106, format!("`{}` is not an interface", clip(text)));
            let help = "write wasi:keyvalue/store, or wasi:keyvalue for the whole package";
            check.add(problem.label("invalid").help(help), format!("spec.interfaces.allowed[{index}]"));
        }
    }
    if spec.limits.reserve.is_some() {
        let problem = Problem::new(Code::E0106, "a Namespace reserves no memory for its components");
        check.add(problem.help("write `resources.reserve` in a component, or in `defaults` of an App"), "spec.limits.reserve".to_owned());
    }
    let resources = spec.limits.resources();
    check.resources("spec.limits", &resources);
    let default = |limit: Option<Bytes>| limit.is_none().then(|| "by default".to_owned());
    if let Some(problem) = memory_conflict("spec.limits", &resources, default(spec.limits.memory), default(spec.limits.instance_memory)) {
        check.findings.push(Finding { problem, mark: Mark::Value });
    }
    let counts = [
        ("spec.hosts", spec.hosts.as_ref().map_or(0, |hosts| hosts.len())),
        ("spec.egress.allowed", spec.egress.as_ref().map_or(0, Vec::len)),
        ("spec.interfaces.allowed", spec.interfaces.as_ref().map_or(0, |names| names.len())),
    ];
    for (path, count) in counts.into_iter().filter(|(_, count)| *count > limits::CEILING_ENTRIES_MAX) {
        let problem = Problem::new(Code::E0106, format!("`{path}` has {count} entries"));
        check.add(problem.help(format!("the limit is {}; use wildcards", limits::CEILING_ENTRIES_MAX)), path.to_owned());
    }
    check.findings
}

/// What is wrong with `cluster`.
pub(super) fn cluster(cluster: &Cluster) -> Vec<Finding> {
    let mut check = Check::default();
    check.metadata(&cluster.metadata);
    let (storage, least, most) = (cluster.spec.storage_max_bytes(), limits::VOLUME_BYTES_MIN, limits::STORAGE_BYTES_MAX);
    check.outside("spec.storage.maxBytes".to_owned(), storage.to_string(), (least..=most).contains(&storage), format!("{least} to {most}"));
    let mut wrong =
        |path: String, message: String, help: &str| check.add(Problem::new(Code::E0106, message).label("invalid").help(help), path);
    let Cluster { metadata, spec, .. } = cluster;
    if metadata.name.as_str() != CLUSTER_NAME {
        wrong(
            "metadata.name".to_owned(),
            format!("the Cluster is a singleton and cannot be named `{}`", metadata.name),
            "write   name: cluster",
        );
    }
    if metadata.namespace.as_str() != DEFAULT_NAMESPACE {
        wrong("metadata.namespace".to_owned(), "the Cluster cannot have a namespace".to_owned(), "remove `namespace`");
    }
    let directory = spec.acme_directory();
    if !Url::parse(directory).is_some_and(|url| url.is_secure()) || directory.len() > limits::PATH_BYTES_MAX {
        let help = "write the https:// address that the issuer names for ACME clients";
        wrong("spec.acme.directory".to_owned(), format!("`{}` is not the URL of an ACME directory", clip(directory)), help);
    }
    let is_part = |part: &str| {
        (1..=limits::HOST_BYTES_MAX).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_graphic() && !b"@,?:<>".contains(&byte))
    };
    if let Some(email) = spec.acme_email().filter(|email| !email.split_once('@').is_some_and(|(user, host)| is_part(user) && is_part(host)))
    {
        wrong(
            "spec.acme.email".to_owned(),
            format!("`{}` is not an e-mail address", clip(email)),
            "write one address, like ops@shop.example",
        );
    }
    for (index, text) in spec.trusted_proxies.iter().enumerate().filter(|(_, text)| cluster::network(text).is_none()) {
        wrong(format!("spec.trustedProxies[{index}]"), format!("`{}` is not a network", clip(text)), "write 10.0.0.0/8, or one address");
    }
    if spec.trusted_proxies.len() > limits::CEILING_ENTRIES_MAX {
        let message =
            format!("`trustedProxies` has {} entries, and the limit is {}", spec.trusted_proxies.len(), limits::CEILING_ENTRIES_MAX);
        wrong("spec.trustedProxies".to_owned(), message, "use larger networks");
    }
    for index in (0..spec.signatures.len()).filter(|index| spec.signatures[*index].point().is_none()) {
        let help = "write the text of cosign.pub, which `cosign generate-key-pair` makes";
        wrong(format!("spec.signatures[{index}].key"), format!("`signatures[{index}].key` is not a public ECDSA P-256 key in PEM"), help);
    }
    super::logins::check_rules(&mut check, &spec.logins);
    check.findings
}

/// The Cluster in canonical JSON.
///
/// # Errors
/// Everything that is wrong with it.
pub fn cluster_from_canonical(value: serde_json::Value) -> Result<Cluster, Problems> {
    let read = Cluster { omitted: Omitted::of_cluster(&value["spec"]), ..canonical(Kind::Cluster, value)? };
    Problems(cluster(&read).into_iter().map(|finding| finding.problem).collect()).into_result(read)
}

/// The Config in canonical JSON. For the server, which reads no files.
///
/// # Errors
/// Everything that is wrong with it.
pub fn config_from_canonical(value: serde_json::Value) -> Result<Config, Problems> {
    let read: Config = canonical(Kind::Config, value)?;
    let problems = config(&read).into_iter().map(|finding| finding.problem).chain(unread(Kind::Config, &read.spec.data));
    Problems(problems.collect()).into_result(read)
}

/// The Secret in canonical JSON. For the server, which reads no files.
///
/// # Errors
/// Everything that is wrong with it; none of it quotes a value.
pub fn secret_from_canonical(value: serde_json::Value) -> Result<Secret, Problems> {
    let read: Secret = canonical(Kind::Secret, value)?;
    let problems = secret(&read).into_iter().map(|finding| finding.problem).chain(unread(Kind::Secret, &read.spec.data));
    Problems(problems.collect()).into_result(read)
}

/// The Store in canonical JSON.
///
/// # Errors
/// Everything that is wrong with it.
pub fn store_from_canonical(value: serde_json::Value) -> Result<Store, Problems> {
    let read: Store = canonical(Kind::Store, value)?;
    Problems(super::data::store(&read).into_iter().map(|finding| finding.problem).collect()).into_result(read)
}

/// The Volume in canonical JSON.
///
/// # Errors
/// Everything that is wrong with it.
pub fn volume_from_canonical(value: serde_json::Value) -> Result<crate::volume::Volume, Problems> {
    let read = canonical(Kind::Volume, value)?;
    Problems(super::volumes::volume(&read).into_iter().map(|finding| finding.problem).collect()).into_result(read)
}

/// The Queue in canonical JSON.
///
/// # Errors
/// Everything that is wrong with it.
pub fn queue_from_canonical(value: serde_json::Value) -> Result<Queue, Problems> {
    let read: Queue = canonical(Kind::Queue, value)?;
    Problems(super::data::queue(&read).into_iter().map(|finding| finding.problem).collect()).into_result(read)
}

/// The Namespace in canonical JSON.
///
/// # Errors
/// Everything that is wrong with it.
pub fn namespace_from_canonical(value: serde_json::Value) -> Result<Namespace, Problems> {
    let read = Namespace { omitted: Omitted::of_namespace(&value["spec"]), ..canonical(Kind::Namespace, value)? };
    let mut problems: Vec<Problem> = namespace(&read).into_iter().map(|finding| finding.problem).collect();
    if read.spec.egress.as_ref().is_some_and(|rules| !rules.is_sorted_by(|one, other| one < other)) {
        let problem = Problem::new(Code::E0106, format!("`egress` of the Namespace `{}` is not in canonical form", read.metadata.name));
        problems.push(problem.at("spec.egress").help("sort the entries and remove duplicates"));
    }
    Problems(problems).into_result(read)
}

fn canonical<T: DeserializeOwned>(kind: Kind, value: serde_json::Value) -> Result<T, Problems> {
    // Errors of serde may quote the value, and it may be a secret: only the place is reported.
    serde_json::from_value(value).map_err(|error| {
        let message = match kind {
            Kind::Secret => format!("the body is not a {kind} in canonical form"),
            _ => format!("the body is not a {kind} in canonical form: {error}"),
        };
        Problems::from(Problem::new(Code::E0103, message).help("send what `shoal apply` sends"))
    })
}

/// Values a server cannot read.
fn unread(kind: Kind, data: &std::collections::BTreeMap<String, ValueSource>) -> impl Iterator<Item = Problem> {
    data.iter().filter(|(_, value)| value.text().is_none()).map(move |(key, _)| {
        let problem =
            Problem::new(Code::E0106, format!("`{}` of the {kind} refers to a file or a variable, which a server cannot read", clip(key)));
        problem.at(format!("spec.data.{key}")).help("read it and send the value")
    })
}

fn data(check: &mut Check, name: &str, data: &std::collections::BTreeMap<String, ValueSource>, all: usize, one: usize) {
    for (key, value) in data {
        let path = format!("spec.data.{key}");
        if !is_data_key(key) {
            let problem = Problem::new(Code::E0106, format!("`{}` is not a key of the {name}", clip(key)));
            check.add_key(problem.label("invalid").help(DATA_KEY_HELP), path.clone());
        }
        match value {
            ValueSource::Text(text) if text.len() > one => {
                let problem = Problem::new(Code::E0106, format!("`{}` of the {name} has {} bytes", clip(key), text.len()));
                check.add(problem.help(format!("a value has at most {one} bytes")), path);
            }
            ValueSource::Text(text) if text.contains('\0') => {
                let problem = Problem::new(Code::E0106, format!("`{}` of the {name} contains a NUL byte", clip(key)));
                check.add(problem.help("remove it"), path);
            }
            ValueSource::Missing {} => {
                let problem = Problem::new(Code::E0105, format!("`{}` of the {name} has no value", clip(key)));
                check.add(problem.help("write the value, {fromFile: ./FILE} or {fromEnv: VARIABLE}"), path);
            }
            ValueSource::Text(_) | ValueSource::File { .. } | ValueSource::Env { .. } => {}
        }
    }
    let bytes: usize = data.iter().map(|(key, value)| key.len() + value.text().map_or(0, str::len)).sum();
    if bytes > all {
        let problem = Problem::new(Code::E0106, format!("the {name} has {bytes} bytes"));
        check.add(problem.help(format!("the limit is {all}; split it")), "spec.data".to_owned());
    }
}

/// Whether `key` can name a value of a Config or a Secret.
pub(super) fn is_data_key(key: &str) -> bool {
    (1..=limits::DATA_KEY_BYTES_MAX).contains(&key.len())
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}

/// Whether something can be imported that `text` stands for. A version is one of an interface: with it a package stands for nothing.
fn is_interface(text: &str) -> bool {
    let word = |word: &str| {
        !word.is_empty()
            && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.' | b'@'))
    };
    let Some((package, rest)) = text.split_once(':') else { return false };
    let (name, interface) = rest.split_once('/').map_or((rest, None), |(name, interface)| (name, Some(interface)));
    text.len() <= limits::HOST_BYTES_MAX && word(package) && word(name) && !name.contains('@') && interface.is_none_or(word)
}
