//! Matches the entries of `uses` with imports and exports, by their names alone. [`crate::compose`] checks the types.

use model::{
    Code,
    app::{Component, Dependency, part_title, source_path},
    dependency::Group,
    id::{Digest, Name},
    problem::Problem,
};

use crate::{
    dependency_access::Access,
    host_interfaces,
    inspection::{ExternKind, Import, Inspection},
    interface::{Interface, Version},
};

/// The most specific of `keys` that names `import`.
pub fn provider<'a>(keys: impl Iterator<Item = &'a String>, import: &str) -> Option<&'a String> {
    keys.filter(|key| names(key, import)).max_by_key(|key| (key.contains('/'), key.len()))
}

/// The export that satisfies `wanted`: the same name, or else a compatible version.
pub(crate) fn export_for<'a>(exports: impl Iterator<Item = &'a str>, wanted: &str) -> Option<&'a str> {
    exports.filter(|export| names(wanted, export)).max_by_key(|export| *export == wanted)
}

/// Whether `key` is `name`, its interface or its package. A key without a version stands for all versions.
fn names(key: &str, name: &str) -> bool {
    let Some(interface) = Interface::parse(name) else { return key == name };
    let (path, version) = key.split_once('@').map_or((key, None), |(path, version)| (path, Some(Version::parse(version))));
    let (package, own) = path.split_once('/').unwrap_or((path, interface.name));
    let is_compatible =
        |own: Option<Version>| own.zip(interface.version.as_ref()).is_some_and(|(own, other)| own.is_compatible_with(other));
    (package, own) == (interface.package, interface.name) && version.is_none_or(is_compatible)
}

/// What the host sees of `component` with its dependencies. `find` has the inspection of an artifact, if that is known.
pub fn combined<'a>(main: &Inspection, component: &Component, find: impl Fn(Digest) -> Option<&'a Inspection>) -> Inspection {
    let mut whole = main.clone();
    whole.imports.retain(|import| provider(component.uses.keys(), &import.name).is_none());
    for dependency in component.uses.values() {
        let Some(part) = dependency.source.digest().and_then(&find) else { continue };
        let is_added = |import: &&Import| {
            Access::of(&import.name).is_granted(&dependency.inherit) && !part.is_runtime_import(import) && !whole.imports.contains(import)
        };
        let added: Vec<Import> = part.imports.iter().filter(is_added).cloned().collect();
        whole.imports.extend(added);
        whole.size += part.size;
        whole.needs.add(&part.needs);
        whole.needs_concurrency |= part.needs_concurrency;
    }
    whole
}

/// Everything that prevents `component` from running with its dependencies. `main` is the inspection of its `source`.
pub fn problems<'a>(
    main: &Inspection,
    component: &Component,
    name: &Name,
    find: impl Fn(Digest) -> Option<&'a Inspection>,
) -> Vec<Problem> {
    let mut problems = host_interfaces::incompatibilities(&combined(main, component, &find), component, name);
    for (key, dependency) in component.uses.iter().filter(|_| !main.is_site()) {
        let provided: Vec<&Import> =
            main.imports.iter().filter(|import| provider(component.uses.keys(), &import.name) == Some(key)).collect();
        let (title, at) = (part_title(name, Some(key)), source_path(name, Some(key)));
        let part = dependency.source.digest().and_then(&find);
        let faults = [
            provided.is_empty().then(|| unused(main)),
            part.and_then(|part| missing_export(&provided, dependency, part)),
            part.and_then(refused_import),
        ];
        let problem = |Fault { code, text, help }| Problem::new(code, format!("{title} {text}")).at(&at).help(help);
        problems.extend(faults.into_iter().flatten().map(problem));
    }
    problems.extend(unmounted_volume(main, component, name));
    problems
}

fn unmounted_volume(main: &Inspection, component: &Component, name: &Name) -> Option<Problem> {
    let is_inherited = component.uses.values().any(|dependency| dependency.inherit.contains(&Group::Files));
    let is_imported = main.imports.iter().any(|import| import.name.starts_with("wasi:filesystem/preopens@"));
    (component.volume.is_some() && !component.uses.is_empty() && !is_inherited && !is_imported).then(|| {
        let message = format!("component `{name}` has a Volume, but opens no files, and none of its dependencies may");
        let problem = Problem::new(Code::E0217, message).at(format!("spec.components.{name}.volume"));
        problem.help("give the dependency that needs the Volume   inherit: [files]")
    })
}

struct Fault {
    code: Code,
    /// Completes a sentence about the dependency.
    text: String,
    help: String,
}

fn unused(main: &Inspection) -> Fault {
    let is_open = |import: &&Import| import.kind == ExternKind::Instance && !host_interfaces::is_offered(&import.name);
    let help = match quoted(main.imports.iter().filter(is_open).map(|import| &import.name)) {
        Some(open) => format!("remove it, or correct its key: the component imports {open}"),
        None => "remove it: the component imports only interfaces of the host".to_owned(),
    };
    Fault { code: Code::E0217, text: "satisfies no import".to_owned(), help }
}

fn missing_export(provided: &[&Import], dependency: &Dependency, part: &Inspection) -> Option<Fault> {
    // Only the type of a labeled import says which interface it needs.
    let mut wanted = provided.iter().filter_map(|import| dependency.export.as_ref().or(import.interface().map(|_| &import.name)));
    let missing = wanted.find(|wanted| export_for(part.exports.iter().map(|export| export.name.as_str()), wanted).is_none())?;
    let exports = quoted(part.exports.iter().map(|export| &export.name)).unwrap_or_else(|| "nothing".to_owned());
    let help = format!("name a library with a compatible version of it; this one exports {exports}");
    Some(Fault { code: Code::E0217, text: format!("does not export `{missing}`"), help })
}

fn refused_import(part: &Inspection) -> Option<Fault> {
    let has_stubs = host_interfaces::imports_all_of_spin(part);
    let is_refused = |import: &&Import| {
        import.kind != ExternKind::Type
            && Access::of(&import.name) == Access::Refused
            && !(has_stubs && host_interfaces::is_stubbed(&import.name))
    };
    let import = part.imports.iter().find(is_refused)?;
    let (code, help) = match host_interfaces::is_release_candidate(part) {
        true => (Code::E0203, "build it for the final WASI 0.3.0, or for WASI 0.2"),
        false => {
            (Code::E0204, "a dependency cannot have dependencies: compose them first with `wac plug`, or build it without this import")
        }
    };
    Some(Fault { code, text: format!("imports `{import}`, and nothing provides it"), help: help.to_owned() })
}

fn quoted<'a>(names: impl Iterator<Item = &'a String>) -> Option<String> {
    names.take(6).map(|name| format!("`{name}`")).reduce(|list, name| format!("{list}, {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_key_provides_an_import() {
        let keys = ["acme:geo", "acme:geo/tiles", "acme:geo/tiles@2.0.0", "primary"].map(str::to_owned);
        for (import, expected) in [
            ("acme:geo/lookup@1.0.0", Some("acme:geo")),
            ("acme:geo/tiles", Some("acme:geo/tiles")),
            ("acme:geo/tiles@1.0.0", Some("acme:geo/tiles")),
            ("acme:geo/tiles@2.3.0", Some("acme:geo/tiles@2.0.0")),
            ("primary", Some("primary")),
            ("acme:geography/lookup", None),
            ("acme", None),
        ] {
            assert_eq!(provider(keys.iter(), import).map(String::as_str), expected, "{import}");
        }
    }
}
