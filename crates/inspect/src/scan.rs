//! Reads the sections of a file with wasmparser in one pass.

use wasmparser::{
    BinaryReader, ComponentAlias, ComponentExternName, ComponentExternalKind, ComponentOuterAliasKind, ComponentType, ComponentTypeRef,
    CustomSectionReader, Encoding, InstanceTypeDeclaration, Parser, Payload, ProducersSectionReader, TypeBounds, ValidPayload, Validator,
};

use crate::{
    concurrency,
    error::{CoreModule, InspectError, NotWasm, check_limit},
    features::{WASM_FEATURES, check_instructions},
    inspection::{Export, ExternKind, Import},
    language,
    limits::{EXTERNS_MAX, NAME_BYTES_MAX, NESTED_TYPES_MAX, NESTING_MAX, PRODUCERS_MAX},
    requirements::{RequirementsCounter, SandboxRequirements, to_usize},
};

/// The result of one pass.
pub(crate) struct ScanResult {
    pub(crate) imports: Vec<Import>,
    /// Indices of `imports` that only define types: the host provides nothing for them.
    pub(crate) type_only_imports: Vec<usize>,
    pub(crate) exports: Vec<Export>,
    pub(crate) language: Option<String>,
    /// True when a type, or a lifted or lowered function, uses async features.
    pub(crate) uses_async: bool,
    /// Zero when the pass ended early.
    pub(crate) needs: SandboxRequirements,
    /// True when the nesting of types is shallow enough to validate on this stack.
    pub(crate) is_shallow: bool,
    /// The error that ended the pass early; earlier results remain.
    pub(crate) error: Option<InspectError>,
}

/// Reads the sections of `bytes`.
///
/// # Errors
/// The file is not a component. Errors inside a component are in [`ScanResult::error`], with the results before them.
pub(crate) fn scan(bytes: &[u8]) -> Result<ScanResult, InspectError> {
    if !bytes.starts_with(b"\0asm") {
        return Err(InspectError::NotWasm(NotWasm::detect(bytes)));
    }
    let mut pass = Scanner::default();
    let mut error = None;
    for payload in Parser::new(0).parse_all(bytes) {
        if let Err(found) = payload.map_err(InspectError::from).and_then(|payload| pass.visit(bytes, &payload)) {
            error = Some(found);
            break;
        }
    }
    if let Some(kind) = pass.core_module() {
        return Err(InspectError::CoreModule(kind));
    }
    if pass.encoding.is_none() {
        return Err(error.unwrap_or(InspectError::NotWasm(NotWasm::Other)));
    }
    Ok(ScanResult {
        imports: pass.imports,
        type_only_imports: pass.type_only_imports,
        exports: pass.exports,
        language: language::guess(&pass.producers),
        uses_async: pass.uses_async,
        needs: pass.requirements.total,
        is_shallow: pass.nested_types_max <= NESTED_TYPES_MAX,
        error,
    })
}

/// Validates everything except function bodies, of which only the features are checked.
///
/// # Errors
/// The file violates the format, or uses a feature that the engine does not run.
pub(crate) fn validate(bytes: &[u8]) -> Result<(), InspectError> {
    let mut validator = Validator::new_with_features(WASM_FEATURES);
    let mut parser = Parser::new(0);
    parser.set_features(WASM_FEATURES);
    for payload in parser.parse_all(bytes) {
        if let ValidPayload::Func(_, body) = validator.payload(&payload?)? {
            check_instructions(&body)?;
        }
    }
    Ok(())
}

#[derive(Default)]
struct Scanner {
    encoding: Option<Encoding>,
    depth: usize,
    requirements: RequirementsCounter,
    /// For each type index of the component itself: whether it is an interface that only defines types.
    type_only_interfaces: Vec<bool>,
    imports: Vec<Import>,
    type_only_imports: Vec<usize>,
    exports: Vec<Export>,
    producers: Vec<String>,
    nested_types_max: usize,
    uses_async: bool,
    imports_preview1: bool,
    exports_start: bool,
}

impl Scanner {
    fn visit(&mut self, bytes: &[u8], payload: &Payload<'_>) -> Result<(), InspectError> {
        self.requirements.visit(payload)?;
        match payload {
            Payload::Version { encoding, .. } if self.encoding.is_none() => self.encoding = Some(*encoding),
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => {
                self.depth += 1;
                check_limit("levels of nested components", self.depth, NESTING_MAX)?;
            }
            Payload::End(_) => self.depth = self.depth.saturating_sub(1),
            Payload::CustomSection(section) if section.name() == "producers" => self.read_producers(section),
            Payload::ComponentTypeSection(section) => {
                let nested =
                    count_nested_types(bytes.get(section.range().start as usize..section.range().end as usize).unwrap_or_default());
                self.nested_types_max = self.nested_types_max.max(nested);
                // Types that are nested too deeply to read here get the engine that supports everything.
                if nested > NESTED_TYPES_MAX {
                    self.uses_async = true;
                    return Ok(());
                }
                for one in section.clone().into_iter().flatten() {
                    self.uses_async |= concurrency::type_uses_async(&one);
                    self.add_type(names_only(&one));
                }
            }
            Payload::ComponentAliasSection(section) => {
                section.clone().into_iter().flatten().filter(is_alias_of_type).for_each(|_| self.add_type(false));
            }
            Payload::ComponentCanonicalSection(section) => {
                self.uses_async |= section.clone().into_iter().flatten().any(|one| concurrency::function_uses_async(&one));
            }
            Payload::ComponentImportSection(section) if self.depth == 0 => {
                for import in section.clone() {
                    let import = import?;
                    match import.ty {
                        ComponentTypeRef::Instance(index) if self.type_only_interfaces.get(to_usize(index)) == Some(&true) => {
                            self.type_only_imports.push(self.imports.len());
                        }
                        ComponentTypeRef::Type(_) => self.add_type(false),
                        _ => {}
                    }
                    self.imports.push(Import { name: full_name(&import.name)?, kind: kind_of_reference(import.ty) });
                    check_limit("imports", self.imports.len(), EXTERNS_MAX)?;
                }
            }
            Payload::ComponentExportSection(section) if self.depth == 0 => {
                for export in section.clone() {
                    let export = export?;
                    if export.kind == ComponentExternalKind::Type {
                        self.add_type(false);
                    }
                    self.exports.push(Export { name: full_name(&export.name)?, kind: kind_of_export(export.kind) });
                    check_limit("exports", self.exports.len(), EXTERNS_MAX)?;
                }
            }
            Payload::ImportSection(section) if self.depth == 0 => {
                let mut imports = section.clone().into_imports();
                self.imports_preview1 |= imports.any(|import| import.is_ok_and(|import| import.module == "wasi_snapshot_preview1"));
            }
            Payload::ExportSection(section) if self.depth == 0 => {
                self.exports_start |= section.clone().into_iter().any(|export| export.is_ok_and(|export| export.name == "_start"));
            }
            // Interpreters are linked as libraries, each with a memory base: `libpython3.14.so:memory_base`.
            Payload::ExportSection(section) => {
                let exports = section.clone().into_iter().flatten();
                exports.filter_map(|export| export.name.strip_suffix(":memory_base")).for_each(|library| self.add_producer(library));
            }
            _ => {}
        }
        Ok(())
    }

    fn add_type(&mut self, names_only: bool) {
        if self.depth == 0 {
            self.type_only_interfaces.push(names_only);
        }
    }

    /// The kind of core module; none for a component.
    fn core_module(&self) -> Option<CoreModule> {
        let kind = match (self.imports_preview1, self.exports_start) {
            (true, true) => CoreModule::Preview1Command,
            (true, false) => CoreModule::Preview1Reactor,
            (false, _) => CoreModule::Plain,
        };
        (self.encoding == Some(Encoding::Module)).then_some(kind)
    }

    /// Reads the producers section. An invalid one is ignored.
    fn read_producers(&mut self, section: &CustomSectionReader<'_>) {
        let Ok(fields) = ProducersSectionReader::new(BinaryReader::new(section.data(), section.data_offset())) else { return };
        let values = fields.into_iter().flatten().flat_map(|field| field.values.into_iter().flatten());
        values.take(PRODUCERS_MAX).for_each(|value| self.add_producer(value.name));
    }

    fn add_producer(&mut self, name: &str) {
        if self.producers.len() < PRODUCERS_MAX {
            self.producers.push(name.chars().take(NAME_BYTES_MAX).collect());
        }
    }
}

/// True for an interface with types but without functions or resources of its own.
fn names_only(one: &ComponentType<'_>) -> bool {
    let ComponentType::Instance(declarations) = one else { return false };
    let mut exports = declarations.iter().filter_map(|declaration| match declaration {
        InstanceTypeDeclaration::Export { ty, .. } => Some(ty),
        InstanceTypeDeclaration::Type(_) | InstanceTypeDeclaration::CoreType(_) | InstanceTypeDeclaration::Alias(_) => None,
    });
    let is_name = |ty: &ComponentTypeRef| matches!(ty, ComponentTypeRef::Type(TypeBounds::Eq(_)));
    exports.next().is_some_and(is_name) && exports.all(is_name)
}

fn is_alias_of_type(alias: &ComponentAlias<'_>) -> bool {
    match alias {
        ComponentAlias::InstanceExport { kind, .. } => *kind == ComponentExternalKind::Type,
        ComponentAlias::Outer { kind, .. } => *kind == ComponentOuterAliasKind::Type,
        ComponentAlias::CoreInstanceExport { .. } => false,
    }
}

fn full_name(name: &ComponentExternName<'_>) -> Result<String, InspectError> {
    let full = format!("{}{}", name.name, name.version_suffix.unwrap_or_default());
    check_limit("bytes in the name of an import or export", full.len(), NAME_BYTES_MAX)?;
    Ok(full)
}

/// An upper bound for the nesting of types: a nested type starts with the bytes of a type declaration and of a
/// component or instance type.
fn count_nested_types(section: &[u8]) -> usize {
    section.windows(2).filter(|pair| matches!(pair, [0x01, 0x41 | 0x42])).count()
}

fn kind_of_reference(reference: ComponentTypeRef) -> ExternKind {
    match reference {
        ComponentTypeRef::Instance(_) => ExternKind::Instance,
        ComponentTypeRef::Func(_) => ExternKind::Function,
        ComponentTypeRef::Type(TypeBounds::Eq(_) | TypeBounds::SubResource) => ExternKind::Type,
        ComponentTypeRef::Module(_) | ComponentTypeRef::Value(_) | ComponentTypeRef::Component(_) => ExternKind::Other,
    }
}

fn kind_of_export(kind: ComponentExternalKind) -> ExternKind {
    match kind {
        ComponentExternalKind::Instance => ExternKind::Instance,
        ComponentExternalKind::Func => ExternKind::Function,
        ComponentExternalKind::Type => ExternKind::Type,
        ComponentExternalKind::Module | ComponentExternalKind::Value | ComponentExternalKind::Component => ExternKind::Other,
    }
}

impl From<wasmparser::Error> for InspectError {
    fn from(error: wasmparser::Error) -> Self {
        let offset = error.offset();
        let flagged = error.missing_wasm_feature().and_then(|features| features.iter_names().next()).map(|(name, _)| name);
        // The reader of import names reports its feature only as text.
        let named = error.message().strip_prefix("the `").and_then(|rest| rest.strip_suffix("` feature is not active"));
        if let Some(feature) = flagged.or(named) {
            Self::unsupported(feature, offset)
        } else if error.message().contains("unexpected end") {
            Self::Truncated { offset }
        } else {
            Self::Invalid { message: error.message().to_owned(), offset }
        }
    }
}
