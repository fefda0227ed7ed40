//! Links components that the shared linker does not fit: those with the other form of `wasi:keyvalue/batch`, those that import
//! interfaces of Spin which this host does not offer, and those with a dependency that is denied an interface.

use inspect::{dependency_access::Denied, host_interfaces};
use wasmtime::{
    component::{
        Component, InstancePre, Linker, LinkerInstance, ResourceType, Type, Val,
        types::{ComponentFunc, ComponentItem},
    },
    format_err,
};

use super::{host_state::HostState, keyvalue};

/// Links all imports of `component`. A copy of the linker takes a millisecond, so only a component that needs one gets it.
pub(crate) fn instantiate_pre(linker: &Linker<HostState>, component: &Component) -> wasmtime::Result<InstancePre<HostState>> {
    linker.instantiate_pre(component).or_else(|_| {
        let mut linker = linker.clone();
        stub_interfaces(&mut linker, component)?;
        linker.instantiate_pre(component).or_else(|error| {
            keyvalue::linker::link_upstream_batch(&mut linker)?;
            linker.instantiate_pre(component).map_err(|_| error)
        })
    })
}

fn stub_interfaces(linker: &mut Linker<HostState>, component: &Component) -> wasmtime::Result<()> {
    let (engine, mut known) = (component.engine(), Vec::new());
    for (name, import) in component.component_type().imports(engine) {
        let ComponentItem::ComponentInstance(interface) = import.ty else { continue };
        let denied = Denied::from_import_name(name);
        let mut stubs = (denied.is_some() || host_interfaces::is_stubbed(name)).then(|| linker.instance(name)).transpose()?;
        for (item, export) in interface.exports(engine) {
            match (export.ty, &mut stubs, &denied) {
                // A type that an earlier interface has introduced must stay that type.
                (ComponentItem::Resource(resource), stubs, _) if !known.contains(&resource) => {
                    known.push(resource);
                    stubs.iter_mut().try_for_each(|stubs| stubs.resource(item, ResourceType::host::<()>(), |_, _| Ok(())))?;
                }
                (ComponentItem::ComponentFunc(_), Some(stubs), Some(denied)) if denied.is_empty() => link_empty(stubs, item)?,
                (ComponentItem::ComponentFunc(function), Some(stubs), denied) => {
                    let message = denied.as_ref().map_or_else(|| unsupported_by_spin(name, item), |denied| denied.message(item));
                    link_trap(stubs, item, &function, message)?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

fn unsupported_by_spin(interface: &str, function: &str) -> String {
    format!(
        "the component called `{function}` of `{interface}`, which nothing provides; the only supported Spin interfaces are variables and key-value"
    )
}

fn link_trap(stubs: &mut LinkerInstance<'_, HostState>, name: &str, function: &ComponentFunc, message: String) -> wasmtime::Result<()> {
    if function.async_() {
        stubs.func_new_concurrent(name, move |_, _, _, _| Box::pin(std::future::ready(Err(format_err!("{message}")))))
    } else {
        stubs.func_new(name, move |_, _, _, _| Err(format_err!("{message}")))
    }
}

/// For a function that returns a list or an option.
fn link_empty(stubs: &mut LinkerInstance<'_, HostState>, name: &str) -> wasmtime::Result<()> {
    stubs.func_new(name, |_, function, _, results| {
        for (result, kind) in results.iter_mut().zip(function.results()) {
            *result = if matches!(kind, Type::Option(_)) { Val::Option(None) } else { Val::List(Vec::new()) };
        }
        Ok(())
    })
}
