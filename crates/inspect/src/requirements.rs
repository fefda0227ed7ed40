//! Computes what a sandbox must provide to start a component, over everything that the component instantiates, and
//! reports what exceeds the limits.

use model::{
    Code,
    app::{Component, Resources},
    id::Name,
    limits::SANDBOX_MEMORY_MAX,
    problem::Problem,
    quantity::Bytes,
};
use serde::{Deserialize, Serialize};
use wasmparser::{
    ComponentAlias, ComponentExternalKind, ComponentInstance, ComponentOuterAliasKind, ComponentTypeRef, ElementItems, ElementKind,
    Encoding, Instance, Payload,
};

use crate::{
    error::{InspectError, check_limit},
    limits::{self, MODULES_MAX},
};

/// Resources at the start of a component. An engine may add a little of its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SandboxRequirements {
    /// Core modules that are instantiated.
    pub core_instances: u64,
    /// Their memories.
    pub memories: u64,
    /// Their tables.
    pub tables: u64,
    /// Elements of the largest table.
    pub table_elements: u64,
    /// Bytes of all memories and tables.
    pub memory_bytes: u64,
    /// Functions, globals and other items for which the host keeps a record per core instance.
    pub records: u64,
}

impl SandboxRequirements {
    pub(crate) fn add(&mut self, other: &Self) {
        let sum = |one: &mut u64, other: u64| *one = one.saturating_add(other);
        sum(&mut self.core_instances, other.core_instances);
        sum(&mut self.memories, other.memories);
        sum(&mut self.tables, other.tables);
        sum(&mut self.memory_bytes, other.memory_bytes);
        sum(&mut self.records, other.records);
        self.table_elements = self.table_elements.max(other.table_elements);
    }

    /// Requirements above the limits of sandboxes or of this component.
    pub(crate) fn unmet(&self, component: &Component, name: &Name) -> Vec<Problem> {
        let counts = [
            ("core modules", self.core_instances, limits::CORE_INSTANCES_MAX),
            ("memories", self.memories, limits::MEMORIES_MAX),
            ("tables", self.tables, limits::TABLES_MAX),
            ("elements in one table", self.table_elements, limits::TABLE_ELEMENTS_MAX),
        ];
        let too_many = counts.into_iter().filter(|(_, has, most)| *has > u64::from(*most)).map(|(what, has, most)| {
            let message = format!("component `{name}` has {has} {what}, and a sandbox allows at most {most}");
            let problem =
                Problem::new(Code::E0303, message).at(format!("spec.components.{name}.source")).label("does not fit into a sandbox");
            problem.help("no setting raises this limit: remove unused code (`wasm-opt -O`) or split the component")
        });
        let too_large = (self.memory_bytes > component.resources.memory.0).then(|| self.memory_problem(&component.resources, name));
        too_many.chain(too_large).collect()
    }

    fn memory_problem(&self, resources: &Resources, name: &Name) -> Problem {
        let Resources { memory, instance_memory, .. } = resources;
        // Rounded up to the unit in which it is configured.
        let asked = Bytes(self.memory_bytes.div_ceil(1 << 20).saturating_mul(1 << 20));
        let message = format!("component `{name}` starts with {asked} of memory, and `resources.memory` allows {memory}");
        let problem = Problem::new(Code::E0303, message)
            .at(format!("spec.components.{name}.resources.memory"))
            .label("too little to start the component");
        let enough = asked.0.checked_next_power_of_two().map(Bytes).filter(|enough| *enough <= SANDBOX_MEMORY_MAX);
        problem.help(match enough {
            Some(enough) if enough <= *instance_memory => format!("write   resources: {{memory: {enough}}}   or more"),
            Some(enough) => format!("write   resources: {{memory: {enough}, instanceMemory: {}}}   or more", Bytes(enough.0 * 4)),
            None => format!("a sandbox has at most {SANDBOX_MEMORY_MAX}: build the component with less initial memory"),
        })
    }
}

/// Sums up the requirements section by section.
#[derive(Default)]
pub(crate) struct RequirementsCounter {
    /// The current component and the components around it.
    stack: Vec<Frame>,
    /// The sum, once the outermost component has ended.
    pub(crate) total: SandboxRequirements,
}

/// A component or core module whose end was not read yet.
#[derive(Default)]
struct Frame {
    needs: SandboxRequirements,
    is_module: bool,
    /// Requirements of one instance of each module by index; zero for modules that are not defined in this file.
    modules: Vec<SandboxRequirements>,
    /// The same for components.
    components: Vec<SandboxRequirements>,
}

/// The default, and largest, page size of a memory.
const PAGE_BYTES_LOG2: u32 = 16;

/// Bytes of one element of a table.
const ELEMENT_BYTES: u64 = 8;

impl RequirementsCounter {
    pub(crate) fn visit(&mut self, payload: &Payload<'_>) -> Result<(), InspectError> {
        if let Payload::Version { encoding, .. } = payload {
            let is_module = *encoding == Encoding::Module;
            let needs = SandboxRequirements { core_instances: u64::from(is_module), ..SandboxRequirements::default() };
            self.stack.push(Frame { needs, is_module, ..Frame::default() });
            return Ok(());
        }
        if let Payload::End(_) = payload {
            let ended = self.stack.pop();
            match (ended, self.stack.last_mut()) {
                (Some(ended), Some(outer)) if ended.is_module => push_bounded(&mut outer.modules, ended.needs),
                (Some(ended), Some(outer)) => push_bounded(&mut outer.components, ended.needs),
                (Some(ended), None) => self.total = ended.needs,
                (None, _) => {}
            }
        } else if self.stack.last().is_some_and(|frame| frame.is_module) {
            self.visit_module_section(payload);
        } else {
            self.visit_component_section(payload);
        }
        match self.stack.last() {
            Some(frame) => {
                check_limit("core modules or components in one component", frame.modules.len().max(frame.components.len()), MODULES_MAX)
            }
            None => Ok(()),
        }
    }

    /// Ignores invalid sections: validation reports them.
    fn visit_module_section(&mut self, payload: &Payload<'_>) {
        let Some(Frame { needs, .. }) = self.stack.last_mut() else { return };
        let records = match payload {
            Payload::MemorySection(section) => {
                for memory in section.clone().into_iter().flatten() {
                    let page = memory.page_size_log2().min(PAGE_BYTES_LOG2);
                    needs.memories += 1;
                    needs.memory_bytes = needs.memory_bytes.saturating_add(memory.initial.saturating_mul(1 << page));
                }
                section.count()
            }
            Payload::TableSection(section) => {
                for table in section.clone().into_iter().flatten() {
                    needs.tables += 1;
                    needs.table_elements = needs.table_elements.max(table.ty.initial);
                    needs.memory_bytes = needs.memory_bytes.saturating_add(table.ty.initial.saturating_mul(ELEMENT_BYTES));
                }
                section.count()
            }
            // An imported function that is also in a table has two records.
            Payload::ImportSection(section) => u32::try_from(section.clone().into_imports().count()).unwrap_or(u32::MAX).saturating_mul(2),
            Payload::FunctionSection(section) => section.count(),
            Payload::GlobalSection(section) => section.count(),
            Payload::TagSection(section) => section.count(),
            // The host keeps each item of a passive segment while the instance lives.
            Payload::ElementSection(section) => section.clone().into_iter().flatten().fold(section.count(), |sum, element| {
                let items = match &element.items {
                    ElementItems::Functions(items) => items.count(),
                    ElementItems::Expressions(_, items) => items.count(),
                };
                if matches!(element.kind, ElementKind::Passive) { sum.saturating_add(items) } else { sum }
            }),
            Payload::DataSection(section) => section.count(),
            _ => 0,
        };
        needs.records = needs.records.saturating_add(u64::from(records));
    }

    fn visit_component_section(&mut self, payload: &Payload<'_>) {
        let Some((frame, outer)) = self.stack.split_last_mut() else { return };
        match payload {
            Payload::InstanceSection(section) => {
                for instance in section.clone().into_iter().flatten() {
                    if let Instance::Instantiate { module_index, .. } = instance {
                        frame.needs.add(&get_or_default(&frame.modules, module_index));
                    }
                }
            }
            Payload::ComponentInstanceSection(section) => {
                for instance in section.clone().into_iter().flatten() {
                    if let ComponentInstance::Instantiate { component_index, .. } = instance {
                        frame.needs.add(&get_or_default(&frame.components, component_index));
                    }
                }
            }
            Payload::ComponentAliasSection(section) => {
                for alias in section.clone().into_iter().flatten() {
                    match alias {
                        ComponentAlias::InstanceExport { kind, .. } => frame.declare(kind, SandboxRequirements::default()),
                        ComponentAlias::Outer { kind, count, index } => frame.alias(outer, kind, count, index),
                        ComponentAlias::CoreInstanceExport { .. } => {}
                    }
                }
            }
            Payload::ComponentImportSection(section) => {
                for import in section.clone().into_iter().flatten() {
                    match import.ty {
                        ComponentTypeRef::Module(_) => frame.declare(ComponentExternalKind::Module, SandboxRequirements::default()),
                        ComponentTypeRef::Component(_) => frame.declare(ComponentExternalKind::Component, SandboxRequirements::default()),
                        _ => {}
                    }
                }
            }
            Payload::ComponentExportSection(section) => {
                for export in section.clone().into_iter().flatten() {
                    let known = if export.kind == ComponentExternalKind::Module { &frame.modules } else { &frame.components };
                    let needs = get_or_default(known, export.index);
                    frame.declare(export.kind, needs);
                }
            }
            _ => {}
        }
    }
}

impl Frame {
    /// Adds a module or component to its index space.
    fn declare(&mut self, kind: ComponentExternalKind, needs: SandboxRequirements) {
        match kind {
            ComponentExternalKind::Module => push_bounded(&mut self.modules, needs),
            ComponentExternalKind::Component => push_bounded(&mut self.components, needs),
            _ => {}
        }
    }

    /// Copies an entry of an enclosing component (`outer`), or of this one.
    fn alias(&mut self, outer: &[Self], kind: ComponentOuterAliasKind, count: u32, index: u32) {
        let from = if count == 0 { Some(&*self) } else { outer.len().checked_sub(to_usize(count)).and_then(|place| outer.get(place)) };
        match kind {
            ComponentOuterAliasKind::CoreModule => {
                let needs = from.map(|from| get_or_default(&from.modules, index)).unwrap_or_default();
                push_bounded(&mut self.modules, needs);
            }
            ComponentOuterAliasKind::Component => {
                let needs = from.map(|from| get_or_default(&from.components, index)).unwrap_or_default();
                push_bounded(&mut self.components, needs);
            }
            ComponentOuterAliasKind::CoreType | ComponentOuterAliasKind::Type => {}
        }
    }
}

/// Keeps one entry above the limit, enough to reject the file: a section could name millions.
fn push_bounded(known: &mut Vec<SandboxRequirements>, needs: SandboxRequirements) {
    if known.len() <= MODULES_MAX {
        known.push(needs);
    }
}

fn get_or_default(known: &[SandboxRequirements], index: u32) -> SandboxRequirements {
    known.get(to_usize(index)).copied().unwrap_or_default()
}

pub(crate) fn to_usize(index: u32) -> usize {
    usize::try_from(index).expect("32 bits fit into a usize")
}
