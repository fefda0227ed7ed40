//! The table of interfaces that this host offers, and the problems of components that need others. The runtime's tests
//! compare it with the linked interfaces.

use model::{
    Code,
    app::{Component, Reuse, ReuseMode},
    id::Name,
    problem::Problem,
};

use crate::{
    inspection::{Export, ExternKind, Handler, Import, Inspection},
    interface::{Interface, Version, is_of_spin},
};

/// The WASI 0.2 release whose interfaces are offered; every other 0.2 release is compatible with it.
pub const WASI_02: Version = Version::release(0, 2, 12);

/// The WASI 0.3 release whose interfaces are offered; every other 0.3 release is compatible with it, release candidates
/// are not.
pub const WASI_03: Version = Version::release(0, 3, 0);

/// The WASI 0.2 interfaces that are linked for every component. Each call is authorized separately.
const WASI_02_INTERFACES: [(&str, &[&str]); 7] = [
    (
        "wasi:cli",
        &[
            "environment",
            "exit",
            "stdin",
            "stdout",
            "stderr",
            "terminal-input",
            "terminal-output",
            "terminal-stdin",
            "terminal-stdout",
            "terminal-stderr",
        ],
    ),
    ("wasi:io", &["error", "poll", "streams"]),
    ("wasi:clocks", &["monotonic-clock", "wall-clock"]),
    ("wasi:random", &["random", "insecure", "insecure-seed"]),
    ("wasi:filesystem", &["types", "preopens"]),
    ("wasi:sockets", &["instance-network", "network", "ip-name-lookup", "tcp", "tcp-create-socket", "udp", "udp-create-socket"]),
    ("wasi:http", &["types", "outgoing-handler"]),
];

/// The same for WASI 0.3. Streams and polling are part of the component model there, so `wasi:io` is missing.
const WASI_03_INTERFACES: [(&str, &[&str]); 6] = [
    (
        "wasi:cli",
        &[
            "environment",
            "exit",
            "types",
            "stdin",
            "stdout",
            "stderr",
            "terminal-input",
            "terminal-output",
            "terminal-stdin",
            "terminal-stdout",
            "terminal-stderr",
        ],
    ),
    ("wasi:clocks", &["types", "monotonic-clock", "system-clock"]),
    ("wasi:random", &["random", "insecure", "insecure-seed"]),
    ("wasi:filesystem", &["types", "preopens"]),
    ("wasi:sockets", &["types", "ip-name-lookup"]),
    ("wasi:http", &["types", "client"]),
];

/// Interfaces beyond WASI 0.2 and 0.3: `config` values of the manifest, log lines with a level, and buckets. A draft
/// matches only itself.
const OTHER_INTERFACES: [(&str, &[&str], &str); 9] = [
    ("wasi:config", &["store"], "0.2.0-rc.1"),
    ("wasi:config", &["store"], "0.2.0-draft-2024-09-27"),
    ("wasi:config", &["store"], "0.2.0-draft"),
    ("wasi:logging", &["logging"], "0.1.0-draft"),
    ("wasi:keyvalue", &["store", "atomics", "batch"], "0.2.0-draft2"),
    ("wasi:keyvalue", &["store", "atomics", "batch"], "0.2.0-draft"),
    ("fermyon:spin", &["key-value", "variables"], "2.0.0"),
    ("spin:key-value", &["key-value"], "3.0.0"),
    ("spin:variables", &["variables"], "3.0.0"),
];

/// Planned packages, with a description for error messages.
const PLANNED_PACKAGES: [(&str, &str); 6] = [
    ("wasi:messaging", "queues are reached over HTTP; this interface is"),
    ("shoal:messaging", "queues are reached over HTTP; this interface is"),
    ("wasi:blobstore", "blob stores are"),
    ("wasi:tls", "TLS from inside a component is"),
    ("wasi:sql", "databases are"),
    ("wasi:nn", "machine learning is"),
];

/// True when the host offers the interface `name`.
pub fn is_offered(name: &str) -> bool {
    Interface::parse(name).is_some_and(|interface| is_interface_offered(&interface))
}

/// True for the import through which a middleware calls its `next`.
pub fn is_next_handler(name: &str) -> bool {
    let is_released = |version: Version| version.is_compatible_with(&WASI_03);
    Interface::parse(name).is_some_and(|one| (one.package, one.name) == ("wasi:http", "handler") && one.version.is_some_and(is_released))
}

/// True for an interface with which a guest opens a bucket.
pub fn is_key_value(name: &str) -> bool {
    Interface::parse(name).is_some_and(|interface| interface.package == "wasi:keyvalue" || interface.name == "key-value")
}

/// True for an interface of Spin that this host does not offer, or one of a release candidate of WASI 0.3. Spin's SDKs for
/// JavaScript and Python import all of them into every component, so there they are linked to functions that trap.
pub fn is_stubbed(name: &str) -> bool {
    let is_candidate = wasi_03_version(name).is_some_and(|version| !version.prerelease.is_empty());
    is_candidate || Interface::parse(name).is_some_and(|interface| is_of_spin(&interface) && !is_interface_offered(&interface))
}

/// True for a component of one of these SDKs.
pub(crate) fn imports_all_of_spin(inspection: &Inspection) -> bool {
    inspection.imports.iter().any(|import| import.interface().is_some_and(|one| is_of_spin(&one)) && inspection.is_runtime_import(import))
}

/// True for interfaces that are linked for every component, because every language runtime imports them.
pub fn is_always_linked(name: &str) -> bool {
    let of =
        |interface: &Interface<'_>| WASI_02_INTERFACES.iter().chain(&WASI_03_INTERFACES).any(|(package, _)| *package == interface.package);
    Interface::parse(name).is_some_and(|interface| of(&interface))
}

/// Everything that prevents `component`, named `name` in its manifest, from running on this host. With `uses`, see
/// [`crate::dependencies::problems`].
pub fn incompatibilities(inspection: &Inspection, component: &Component, name: &Name) -> Vec<Problem> {
    if inspection.is_site() {
        return site_problem(component, name).into_iter().collect();
    }
    if let Some(version) = wasi_03_prerelease(inspection) {
        return vec![prerelease_problem(inspection, name, &version)];
    }
    let mut problems = Vec::new();
    let has_stubs = imports_all_of_spin(inspection);
    let is_linked = |import: &Import| {
        is_import_offered(import) || has_stubs && is_stubbed(&import.name) || component.next.is_some() && is_next_handler(&import.name)
    };
    let mut missing: Vec<&Import> = inspection.imports.iter().filter(|import| !is_linked(import)).collect();
    while let Some(first) = missing.first().copied() {
        // One change of the manifest or one rebuild fixes all imports of a package.
        let (same, others) = missing.into_iter().partition(|import| package_of(import) == package_of(first));
        missing = others;
        problems.push(imports_problem(&same, name));
    }
    let fields = [("routes", !component.routes.is_empty()), ("triggers", component.triggers.is_some()), ("next", component.next.is_some())];
    let field = fields.into_iter().find(|(_, is_set)| *is_set);
    if component.listen.is_some() {
        problems.extend(crate::listen::problem(inspection, name));
    } else {
        problems.extend(field.filter(|_| !handles_http(inspection)).map(|(field, _)| handler_problem(inspection, name, field)));
        problems.extend(reuse_problem(inspection, component, name));
        problems.extend(crate::lifecycle::problem(inspection, component, name));
    }
    problems.extend(crate::volumes::problem(inspection, component, name));
    problems.extend(inspection.needs.unmet(component, name));
    problems
}

/// What prevents the artifact from being the source of a Job, beside its [`incompatibilities`].
pub fn task_problem(inspection: &Inspection, name: &Name) -> Option<Problem> {
    let (label, help) = match () {
        () if inspection.exports_run() || wasi_03_prerelease(inspection).is_some() => return None,
        () if handles_http(inspection) => ("it answers requests", "to call it at scheduled times, use `kind: App` with `triggers.cron`"),
        () => ("not a command-line program", "build a program (in Rust `fn main`, for the target wasm32-wasip2)"),
    };
    let problem = Problem::new(Code::E0205, format!("the source of component `{name}` exports no `wasi:cli/run` of WASI 0.2 or 0.3"));
    Some(problem.at(format!("spec.components.{name}.source")).label(label).help(help))
}

/// True when the component can handle requests of a route.
pub fn handles_http(inspection: &Inspection) -> bool {
    let is_offered = |export: &Export| {
        let of = |version: &Version| export.interface().and_then(|one| one.version).is_some_and(|own| own.is_compatible_with(version));
        let interface = export.interface().map(|one| (one.package, one.name));
        interface == Some(("wasi:http", "handler")) && of(&WASI_03)
    };
    match inspection.handler {
        Handler::Http02 => true,
        Handler::Http03 => inspection.exports.iter().any(is_offered),
        Handler::Command | Handler::None => false,
    }
}

/// True when an import or export belongs to WASI 0.3 or to a release candidate of it.
pub(crate) fn targets_wasi_03(imports: &[Import], exports: &[Export]) -> bool {
    let mut names = imports.iter().map(|import| &import.name).chain(exports.iter().map(|export| &export.name));
    names.any(|name| wasi_03_version(name).is_some())
}

/// True when the component targets a release candidate of WASI 0.3.
pub(crate) fn is_release_candidate(inspection: &Inspection) -> bool {
    wasi_03_prerelease(inspection).is_some()
}

fn is_import_offered(import: &Import) -> bool {
    // A type import requires nothing from the host.
    import.kind == ExternKind::Type || import.kind == ExternKind::Instance && is_offered(&import.name)
}

fn is_interface_offered(interface: &Interface<'_>) -> bool {
    let Some(version) = &interface.version else { return false };
    let is_same = |(package, names, offered): &(&str, &[&str], &str)| {
        *package == interface.package && names.contains(&interface.name) && version.to_string() == *offered
    };
    if OTHER_INTERFACES.iter().any(is_same) {
        return true;
    }
    offered_interfaces(version, interface.package).is_some_and(|names| names.contains(&interface.name))
}

/// The interfaces of `package` that are compatible with `version`.
fn offered_interfaces(version: &Version, package: &str) -> Option<&'static [&'static str]> {
    let of = |offered: &'static [(&str, &[&str])]| offered.iter().find(|(known, _)| *known == package).map(|(_, names)| *names);
    if version.is_compatible_with(&WASI_02) {
        of(&WASI_02_INTERFACES)
    } else if version.is_compatible_with(&WASI_03) {
        of(&WASI_03_INTERFACES)
    } else {
        None
    }
}

/// The package of an import; a plain name is its own package.
fn package_of(import: &Import) -> &str {
    import.interface().map_or(&import.name, |interface| interface.package)
}

/// The version of `name`, if it is an interface of WASI 0.3 or of a release candidate.
fn wasi_03_version(name: &str) -> Option<Version> {
    let interface = Interface::parse(name)?;
    let known = WASI_02_INTERFACES.iter().any(|(package, _)| *package == interface.package);
    interface.version.filter(|version| known && version.major == 0 && version.minor == 3)
}

/// The release candidate of WASI 0.3 that the component targets.
fn wasi_03_prerelease(inspection: &Inspection) -> Option<Version> {
    let imports = if imports_all_of_spin(inspection) { &[][..] } else { &inspection.imports };
    let names = imports.iter().map(|import| &import.name).chain(inspection.exports.iter().map(|export| &export.name));
    names.filter_map(|name| wasi_03_version(name)).find(|version| !version.prerelease.is_empty())
}

fn prerelease_problem(inspection: &Inspection, name: &Name, version: &Version) -> Problem {
    let label = match inspection.handler {
        Handler::Http03 => "answers requests by `wasi:http/handler`",
        Handler::Http02 | Handler::Command | Handler::None => "imports interfaces of WASI 0.3",
    };
    let message = format!("component `{name}` is made for WASI {version}, a release candidate, and this host supports only releases");
    let help = "build it for the final WASI 0.3.0, or for WASI 0.2; with Spin use spin-sdk 7 (Rust) or 5 (Python)";
    Problem::new(Code::E0203, message).at(format!("spec.components.{name}.source")).label(label).help(help)
}

/// Concurrent requests in one sandbox need a reentrant handler, which only WASI 0.3 has. A WASI 0.2 component without
/// `mode` gets a fresh sandbox per request, so its other `reuse` settings would have no effect.
fn reuse_problem(inspection: &Inspection, component: &Component, name: &Name) -> Option<Problem> {
    let reuse = component.reuse.as_ref()?;
    let problem = |field: &str, message: String| Problem::new(Code::E0210, message).at(format!("spec.components.{name}.{field}"));
    let help = "write   reuse: {mode: serial}   to handle one request at a time, or remove `reuse` for a fresh sandbox per request";
    match (reuse.mode, inspection.handler) {
        (Some(ReuseMode::Concurrent), Handler::Http02 | Handler::Command | Handler::None) => {
            let message = format!(
                "component `{name}` cannot answer several requests at once in one sandbox: `reuse.mode: concurrent` needs WASI 0.3"
            );
            let label = if inspection.handler == Handler::Http02 { "a WASI 0.2 component" } else { "no HTTP handler" };
            Some(problem("reuse.mode", message).label(label).help(help))
        }
        (None, Handler::Http02) if *reuse != Reuse::default() => {
            let message = format!("`reuse` of component `{name}` has no `mode`, without which WASI 0.2 sandboxes are not reused");
            Some(problem("reuse", message).label("has no effect").help(help))
        }
        _ => None,
    }
}

/// `imports` belong to one package and are not empty.
fn imports_problem(imports: &[&Import], name: &Name) -> Problem {
    let first = imports.first().expect("a group has at least one import");
    let message = format!("component `{name}` imports `{first}`, and nothing provides it");
    let others: Vec<String> = imports.iter().skip(1).map(|import| format!("`{import}`")).collect();
    let (mut label, help) = explain_missing_import(first);
    if !others.is_empty() {
        label = format!("{label}; it also imports {}", others.join(", "));
    }
    Problem::new(Code::E0204, message).at(format!("spec.components.{name}")).label(label).help(help)
}

/// Label and help for a missing import.
fn explain_missing_import(import: &Import) -> (String, String) {
    let compose = || format!("name the library that exports it:   uses: {{\"{}\": ./library.wasm}}", package_of(import));
    let Some(interface) = import.interface() else {
        let what = if import.kind == ExternKind::Function { "a function outside any interface" } else { "not an interface" };
        return (what.to_owned(), compose());
    };
    let Interface { package, name, version } = &interface;
    let rebuild = |offered: &str| format!("build the component against `{package}/{name}@{offered}`");
    if let Some((_, what)) = PLANNED_PACKAGES.iter().find(|(known, _)| known == package) {
        return (format!("{what} not supported yet"), format!("build the component without `{package}`; the manifest cannot grant it yet"));
    }
    if let Some((_, names, version)) = OTHER_INTERFACES.iter().find(|(known, ..)| known == package) {
        let offered: Vec<String> = names.iter().map(|name| format!("`{package}/{name}@{version}`")).collect();
        let help = if names.contains(name) { rebuild(version) } else { without_interface(&interface) };
        return (format!("the host has {}", offered.join(", ")), help);
    }
    if is_of_spin(&interface) {
        return ("the only supported Spin interfaces are variables and key-value".to_owned(), without_interface(&interface));
    }
    if is_next_handler(&import.name) {
        return ("a middleware without `next`".to_owned(), "name the component behind it:   next: COMPONENT".to_owned());
    }
    if (*package, *name) == ("wasi:http", "incoming-handler") {
        let help = "build it for `wasi:http/handler@0.3.0` and set `next`, or name the program behind it in `uses`".to_owned();
        return ("a middleware of WASI 0.2".to_owned(), help);
    }
    let newer = version.as_ref().is_some_and(|version| version.is_compatible_with(&WASI_03));
    let (release, offered): (_, &[(&str, &[&str])]) = if newer { (&WASI_03, &WASI_03_INTERFACES) } else { (&WASI_02, &WASI_02_INTERFACES) };
    match offered.iter().find(|(known, _)| known == package) {
        Some((_, names)) if names.contains(name) => {
            let has = version.as_ref().map_or("an import without a version".to_owned(), |version| format!("version {version}"));
            (format!("{has}, and the host has {WASI_02} and {WASI_03}"), rebuild(&release.to_string()))
        }
        Some((_, names)) => {
            (format!("`{package}@{release}` has no `{name}` here"), format!("the host has {} of `{package}@{release}`", names.join(", ")))
        }
        None if package.starts_with("wasi:") => {
            (format!("`{package}` is not supported"), format!("build the component without `{package}`"))
        }
        None => (format!("`{package}` is not a package of this host"), compose()),
    }
}

fn without_interface(Interface { package, name, .. }: &Interface<'_>) -> String {
    let is_database = ["postgres", "mysql", "redis"].iter().any(|database| name.contains(database));
    let instead = if is_database { "; an ordinary client library reaches the database with a `tcp://` rule in `egress`" } else { "" };
    format!("build the component without `{package}/{name}`{instead}")
}

/// `field` sends requests to a component that cannot take them.
fn handler_problem(inspection: &Inspection, name: &Name, field: &str) -> Problem {
    let message = format!("component `{name}` has {field}, but exports no `wasi:http/incoming-handler` or `wasi:http/handler`");
    let (label, help) = match inspection.handler {
        Handler::Command if crate::listen::can_listen(inspection) => (
            "a program (`wasi:cli/run`) without `listen`".to_owned(),
            "if it is a server, name its port:   listen: {port: 8080}   ; otherwise use `kind: Job`".to_owned(),
        ),
        Handler::Command => (
            "a program that runs once (`wasi:cli/run`)".to_owned(),
            "use `kind: Job` to run it to completion, or answer requests instead (in Rust `#[wstd::http_server]`)".to_owned(),
        ),
        Handler::Http02 | Handler::Http03 | Handler::None => {
            let exports: Vec<String> = inspection.exports.iter().take(4).map(|export| format!("`{export}`")).collect();
            let label = if exports.is_empty() { "it exports nothing".to_owned() } else { format!("it exports {}", exports.join(", ")) };
            (
                label,
                format!(
                    "export `wasi:http/incoming-handler@{WASI_02}` (in Rust `#[wstd::http_server]`); messages of a Queue arrive as requests too"
                ),
            )
        }
    };
    Problem::new(Code::E0205, message).at(format!("spec.components.{name}.{field}")).label(label).help(help)
}

/// A site has no guest that could read files or take messages.
fn site_problem(component: &Component, name: &Name) -> Option<Problem> {
    let (field, what) = if component.files.iter().any(|file| !file.to.starts_with(crate::sites::WEB_ROOT)) {
        ("files", "`files` outside /www")
    } else if component.listen.is_some() {
        ("listen", "`listen`")
    } else if component.next.is_some() {
        ("next", "`next`")
    } else if !component.uses.is_empty() {
        ("uses", "`uses`")
    } else {
        component.triggers.as_ref().map(|_| ("triggers", "`triggers`"))?
    };
    let problem = Problem::new(Code::E0213, format!("component `{name}` is a site, which does not support {what}"));
    Some(problem.at(format!("spec.components.{name}.{field}")).help("remove it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_of_the_error_lists_every_package() {
        let mut versions = std::collections::BTreeMap::<&str, Vec<&str>>::new();
        let wasi_02 = WASI_02_INTERFACES.iter().map(|(package, _)| (*package, "0.2"));
        let wasi_03 = WASI_03_INTERFACES.iter().map(|(package, _)| (*package, "0.3"));
        for (package, version) in wasi_02.chain(wasi_03).chain(OTHER_INTERFACES.map(|(package, _, version)| (package, version))) {
            versions.entry(package).or_default().push(version);
        }
        let mut list = String::new();
        for (package, versions) in versions {
            let other = OTHER_INTERFACES.iter().find(|(name, ..)| *name == package);
            let interfaces = other.map(|(_, interfaces, _)| format!(" ({})", interfaces.join(", "))).unwrap_or_default();
            list += &format!("- `{package}`{interfaces}: {}\n", versions.join(", "));
        }
        test_support::check_section("reference/errors/E0204.md", "What the host provides", &list);
    }
}
