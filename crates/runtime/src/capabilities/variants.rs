//! Links components that the shared linker does not fit: those with the other form of `wasi:keyvalue/batch`, and those
//! that import interfaces of Spin which this host does not offer.

use inspect::host_interfaces;
use wasmtime::{
    Engine,
    component::{Component, InstancePre, Linker, ResourceType, types::ComponentItem},
    format_err,
};

use super::{host_state::HostState, keyvalue};

/// Links all imports of `component`. A copy of the linker takes a millisecond, so only a component that needs one gets it.
pub(crate) fn instantiate_pre(linker: &Linker<HostState>, component: &Component) -> wasmtime::Result<InstancePre<HostState>> {
    linker.instantiate_pre(component).or_else(|_| {
        let mut linker = linker.clone();
        stub_spin_interfaces(&mut linker, component.engine(), component)?;
        linker.instantiate_pre(component).or_else(|error| {
            keyvalue::linker::link_upstream_batch(&mut linker)?;
            linker.instantiate_pre(component).map_err(|_| error)
        })
    })
}

fn stub_spin_interfaces(linker: &mut Linker<HostState>, engine: &Engine, component: &Component) -> wasmtime::Result<()> {
    for (name, import) in component.component_type().imports(engine).filter(|(name, _)| host_interfaces::is_stubbed(name)) {
        let ComponentItem::ComponentInstance(interface) = import.ty else { continue };
        let mut stubs = linker.instance(name)?;
        for (item, export) in interface.exports(engine) {
            let called = format!("`{item}` of `{name}`");
            let trap = move || {
                format_err!(
                    "the component called {called}, which nothing provides; the only supported Spin interfaces are variables and key-value"
                )
            };
            match export.ty {
                ComponentItem::ComponentFunc(function) if function.async_() => {
                    stubs.func_new_concurrent(item, move |_, _, _, _| Box::pin(std::future::ready(Err(trap()))))?;
                }
                ComponentItem::ComponentFunc(_) => stubs.func_new(item, move |_, _, _, _| Err(trap()))?,
                ComponentItem::Resource(_) => stubs.resource(item, ResourceType::host::<()>(), |_, _| Ok(()))?,
                _ => {}
            }
        }
    }
    Ok(())
}
