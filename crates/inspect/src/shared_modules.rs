//! Takes the engine of a language out of a component, so that a node compiles it once. An engine is a large core module without a memory of
//! its own: what differs between programs is in the module that has the memory. An [`image`] module is taken out too, so that a node can
//! link another in its place.

use wasm_encoder::{ComponentImportSection, ComponentSection, ComponentTypeRef, CoreTypeSection, EntityType, FuncType, ModuleType};
use wasmparser::{
    BinaryReader, ComponentAlias, ComponentAliasSectionReader, ComponentOuterAliasKind, ExternalKind, Parser, Payload, TypeRef,
};

use crate::{
    image,
    limits::{SHARED_CODE_BYTES_MIN, SHARED_MODULES_MAX},
};

const HEADER_BYTES: usize = 8;
const MODULE_SECTION: u8 = 1;
const CORE_TYPE_SECTION: u8 = 3;
const ALIAS_SECTION: u8 = 6;

/// A component in parts.
#[derive(Debug)]
pub struct Unbundled<'a> {
    /// It imports each of `modules` by [`import_name`].
    pub component: Vec<u8>,
    /// At least one.
    pub modules: Vec<&'a [u8]>,
}

/// The index spaces of a module.
#[derive(Default)]
struct Items {
    functions: Vec<TypeRef>,
    tables: Vec<TypeRef>,
    memories: Vec<TypeRef>,
    globals: Vec<TypeRef>,
    tags: Vec<TypeRef>,
}

/// The name of the module at `index` of [`Unbundled::modules`].
pub fn import_name(index: usize) -> String {
    format!("shoal-shared-module{index}")
}

/// None if it has no engine and no image module, or cannot be read.
pub fn unbundle(wasm: &[u8]) -> Option<Unbundled<'_>> {
    let (header, sections) = wasm.split_at_checked(HEADER_BYTES)?;
    let (mut reader, mut parts) = (BinaryReader::new(sections, 0), Unbundled { component: header.to_vec(), modules: Vec::new() });
    while !reader.eof() {
        let (start, id, length) = (reader.current_position(), reader.read_u8().ok()?, reader.read_var_u32().ok()?);
        let content = reader.read_bytes(length as usize).ok()?;
        // An import takes the index of its module, but its type would shift those of other core types.
        if id == CORE_TYPE_SECTION || id == ALIAS_SECTION && names_core_type(content)? {
            return None;
        }
        let index = parts.modules.len();
        let signature = || image::module_type(content).or_else(|| engine_type(content));
        let Some(signature) = (id == MODULE_SECTION && index < SHARED_MODULES_MAX).then(signature).flatten() else {
            parts.component.extend(&sections[start..reader.current_position()]);
            continue;
        };
        let (mut types, mut imports) = (CoreTypeSection::new(), ComponentImportSection::new());
        types.ty().module(&signature);
        imports.import(import_name(index).as_str(), ComponentTypeRef::Module(index.try_into().ok()?));
        types.append_to_component(&mut parts.component);
        imports.append_to_component(&mut parts.component);
        parts.modules.push(content);
    }
    Some(parts).filter(|parts| !parts.modules.is_empty())
}

fn names_core_type(aliases: &[u8]) -> Option<bool> {
    let mut aliases = ComponentAliasSectionReader::new(BinaryReader::new(aliases, 0)).ok()?.into_iter().flatten();
    Some(aliases.any(|alias| matches!(alias, ComponentAlias::Outer { kind: ComponentOuterAliasKind::CoreType, .. })))
}

/// The imports and exports of `module`, if it is an engine.
fn engine_type(module: &[u8]) -> Option<ModuleType> {
    let (mut signature, mut items) = (ModuleType::new(), Items::default());
    for payload in Parser::new(0).parse_all(module) {
        match payload.ok()? {
            Payload::TypeSection(types) => {
                for function in types.into_iter_err_on_gc_types() {
                    signature.ty().func_type(&FuncType::try_from(function.ok()?).ok()?);
                }
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import.ok()?;
                    signature.import(import.module, import.name, EntityType::try_from(import.ty).ok()?);
                    items.add(import.ty);
                }
            }
            Payload::FunctionSection(all) => items.functions.extend(all.into_iter().flatten().map(TypeRef::Func)),
            Payload::TableSection(all) => items.tables.extend(all.into_iter().flatten().map(|table| TypeRef::Table(table.ty))),
            Payload::GlobalSection(all) => items.globals.extend(all.into_iter().flatten().map(|global| TypeRef::Global(global.ty))),
            Payload::TagSection(all) => items.tags.extend(all.into_iter().flatten().map(TypeRef::Tag)),
            Payload::MemorySection(all) if all.count() > 0 => return None,
            Payload::ExportSection(exports) => {
                for export in exports {
                    let export = export.ok()?;
                    signature.export(export.name, EntityType::try_from(*items.of(export.kind).get(export.index as usize)?).ok()?);
                }
            }
            Payload::CodeSectionStart { size, .. } => return (size >= SHARED_CODE_BYTES_MIN).then_some(signature),
            _ => {}
        }
    }
    None
}

impl Items {
    fn of(&mut self, kind: ExternalKind) -> &mut Vec<TypeRef> {
        match kind {
            ExternalKind::Func | ExternalKind::FuncExact => &mut self.functions,
            ExternalKind::Table => &mut self.tables,
            ExternalKind::Memory => &mut self.memories,
            ExternalKind::Global => &mut self.globals,
            ExternalKind::Tag => &mut self.tags,
        }
    }

    fn add(&mut self, item: TypeRef) {
        let kind = match item {
            TypeRef::Func(_) | TypeRef::FuncExact(_) => ExternalKind::Func,
            TypeRef::Table(_) => ExternalKind::Table,
            TypeRef::Memory(_) => ExternalKind::Memory,
            TypeRef::Global(_) => ExternalKind::Global,
            TypeRef::Tag(_) => ExternalKind::Tag,
        };
        self.of(kind).push(item);
    }
}
