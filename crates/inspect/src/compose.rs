//! Makes one component of a program and its dependencies. It validates untrusted code without limits, so a node calls it only in the
//! compile process.

use std::collections::BTreeMap;

use model::{
    Code,
    app::{part_title, source_path},
    dependency::{Composition, Wiring},
    id::Name,
    problem::{Problem, chain},
};
use wac_graph::{
    CompositionGraph, EncodeOptions, NodeId, PackageId,
    types::{ItemKind, Package},
};
use wasm_encoder::{
    ComponentExternName, ComponentImportSection, ComponentSection as _, ComponentSectionId,
    reencode::{ReencodeComponent as _, RoundtripReencoder},
};
use wasmparser::{BinaryReader, ComponentImportSectionReader, ComponentTypeRef};

use crate::{
    dependencies::{export_for, provider},
    dependency_access::{Access, Denied},
};

const HEADER_BYTES: usize = 8;

/// Why the parts do not fit together.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} {reason}", self.subject())]
pub struct ComposeError {
    /// The key in `uses`, if one dependency is at fault.
    dependency: Option<String>,
    /// Completes a sentence about the dependency, or else about the component.
    reason: String,
}

impl ComposeError {
    fn new(dependency: Option<&String>, what: &str, error: &dyn std::error::Error) -> Self {
        Self { dependency: dependency.cloned(), reason: format!("{what}: {}", chain(error).replace('\n', ": ")) }
    }

    fn subject(&self) -> String {
        self.dependency.as_ref().map_or_else(|| "the component".to_owned(), |key| format!("the dependency `{key}`"))
    }

    /// The error as a problem of `component`.
    pub fn problem(&self, component: &Name) -> Problem {
        let key = self.dependency.as_deref();
        let problem = Problem::new(Code::E0217, format!("{} {}", part_title(component, key), self.reason)).at(source_path(component, key));
        problem.help("build the component and the library against the same WIT files")
    }
}

/// `parts` are the artifacts of [`Composition::parts`], in that order.
///
/// # Errors
/// A part is invalid, or an export is missing or has another type than its import.
pub fn compose(composition: &Composition, parts: &[impl AsRef<[u8]>]) -> Result<Vec<u8>, ComposeError> {
    let mut graph = CompositionGraph::new();
    let (main, libraries) = parts.split_first().expect("a composition has a main part");
    let package = register(&mut graph, None, main.as_ref().to_vec())?;
    let mut instances = BTreeMap::new();
    for ((key, wiring), wasm) in composition.uses.iter().zip(libraries) {
        let confined = confine(wasm.as_ref(), key, wiring).map_err(|error| ComposeError::new(Some(key), "cannot be read", &*error))?;
        let library = register(&mut graph, Some(key), confined)?;
        instances.insert(key, (library, graph.instantiate(library)));
    }
    let (world, instance) = (graph.types()[graph[package].ty()].clone(), graph.instantiate(package));
    for (import, kind) in &world.imports {
        let Some(key) = provider(composition.uses.keys(), import) else { continue };
        let Some(export) = alias_export(&mut graph, instances[key], (key, &composition.uses[key]), (import, *kind))? else { continue };
        graph.set_instantiation_argument(instance, import, export).map_err(|error| {
            ComposeError::new(
                Some(key),
                &format!("does not match the import `{import}`"),
                std::error::Error::source(&error).unwrap_or(&error),
            )
        })?;
    }
    let failed = |error: &dyn std::error::Error| ComposeError::new(None, "cannot be composed with its dependencies", error);
    for name in world.exports.keys() {
        let export = graph.alias_instance_export(instance, name).map_err(|error| failed(&error))?;
        graph.export(export, name).map_err(|error| failed(&error))?;
    }
    graph.encode(EncodeOptions::default()).map_err(|error| failed(&error))
}

fn register(graph: &mut CompositionGraph, key: Option<&String>, wasm: Vec<u8>) -> Result<PackageId, ComposeError> {
    let name = format!("shoal:part{}", graph.packages().count());
    let package =
        Package::from_bytes(&name, None, wasm, graph.types_mut()).map_err(|error| ComposeError::new(key, "is invalid", &*error))?;
    Ok(graph.register_package(package).expect("each part has its own name"))
}

/// The export of a library that satisfies an import. `None` for an interface without functions, which the library need not export.
fn alias_export(
    graph: &mut CompositionGraph,
    (library, instance): (PackageId, NodeId),
    (key, wiring): (&String, &Wiring),
    (import, kind): (&str, ItemKind),
) -> Result<Option<NodeId>, ComposeError> {
    let types = graph.types();
    let interface = if let ItemKind::Instance(id) = kind { Some(&types[id]) } else { None };
    let exports = || types[graph[library].ty()].exports.keys().map(String::as_str);
    let wanted = wiring.export.as_deref().or(interface.and_then(|one| one.id.as_deref())).unwrap_or(import);
    match export_for(exports(), wanted).or_else(|| export_for(exports(), import)).map(str::to_owned) {
        Some(export) => Ok(Some(graph.alias_instance_export(instance, &export).expect("the instance has this export"))),
        None if interface.is_some_and(|one| one.exports.values().all(|item| matches!(item, ItemKind::Type(_)))) => Ok(None),
        None => Err(ComposeError { dependency: Some(key.clone()), reason: format!("does not export `{wanted}`") }),
    }
}

/// Renames every import that the dependency may not use, so that it is not merged with the component's own. Types that refer to such an
/// import follow it by their index.
fn confine(wasm: &[u8], key: &str, wiring: &Wiring) -> Result<Vec<u8>, Box<dyn std::error::Error>> {
    let (header, sections) = wasm.split_at_checked(HEADER_BYTES).ok_or("it ends inside its header")?;
    let (mut reader, mut confined) = (BinaryReader::new(sections, 0), header.to_vec());
    while !reader.eof() {
        let (start, id, length) = (reader.current_position(), reader.read_u8()?, reader.read_var_u32()?);
        let content = reader.read_bytes(length as usize)?;
        if id != u8::from(ComponentSectionId::Import) {
            confined.extend(&sections[start..reader.current_position()]);
            continue;
        }
        let mut imports = ComponentImportSection::new();
        for import in ComponentImportSectionReader::new(BinaryReader::new(content, 0))? {
            let import = import?;
            let mut name = ComponentExternName::from(import.name);
            if !matches!(import.ty, ComponentTypeRef::Type(_)) && !Access::of(&name.name).is_granted(&wiring.inherit) {
                name.name = Denied { dependency: key.to_owned(), interface: name.name.into_owned() }.import_name().into();
            }
            imports.import(name, RoundtripReencoder.component_type_ref(import.ty)?);
        }
        imports.append_to_component(&mut confined);
    }
    Ok(confined)
}
