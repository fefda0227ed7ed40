//! Drops a resource that still has pollables. WASI allows a host to trap then, and wasmtime does. But a guest that
//! waits for several pollables may drop a stream that ended during the wait, which is frequent in the background pool,
//! where time passes between two steps. So the remaining pollables become ready instead.

use std::{collections::HashSet, ptr};

use wasmtime::component::{Resource, ResourceTable, ResourceTableError};
use wasmtime_wasi::async_trait;
use wasmtime_wasi_io::poll::{DynPollable, Pollable, subscribe};

pub(crate) struct AlwaysReady;

#[async_trait]
impl Pollable for AlwaysReady {
    async fn ready(&mut self) {}
}

/// Removes a dropped resource from the table. Its remaining pollables are ready from now on.
///
/// # Errors
/// The resource has other children, or the table is full.
pub(crate) fn delete_resource<T: 'static>(table: &mut ResourceTable, dropped: u32) -> wasmtime::Result<T> {
    replace_pollables(table, &Resource::<T>::new_borrow(dropped), || AlwaysReady)?;
    Ok(table.delete(Resource::new_own(dropped))?)
}

/// Lets each pollable of `resource` wait for a `replacement` instead.
///
/// # Errors
/// The table is full.
pub(crate) fn replace_pollables<T: 'static, P: Pollable>(
    table: &mut ResourceTable,
    resource: &Resource<T>,
    replacement: impl Fn() -> P,
) -> wasmtime::Result<()> {
    for pollable in pollables_of(table, resource)? {
        let pollable = || Resource::<DynPollable>::new_own(pollable);
        // The table deletes it with the pollable.
        let awaited = table.push(replacement())?;
        let new = subscribe(table, awaited)?;
        let new = table.delete(new)?;
        table.remove_child(pollable(), Resource::<T>::new_borrow(resource.rep()))?;
        *table.get_mut(&pollable())? = new;
    }
    Ok(())
}

fn pollables_of<T: 'static>(table: &ResourceTable, resource: &Resource<T>) -> Result<Vec<u32>, ResourceTableError> {
    let held: HashSet<*const DynPollable> =
        table.iter_children(resource)?.filter_map(|child| child.entry().downcast_ref::<DynPollable>().map(ptr::from_ref)).collect();
    // `ResourceTable` lists the children of a resource but not their indices.
    let is_held = |pollable: &DynPollable| held.contains(&ptr::from_ref(pollable));
    let found = table.iter().filter(|(_, entry)| entry.entry().downcast_ref().is_some_and(is_held));
    Ok(found.map(|(index, _)| index).take(held.len()).collect())
}

#[cfg(test)]
mod tests {
    use wasmtime_wasi_io::bindings::wasi::io::poll::{Host, HostPollable};

    use super::*;

    struct Never;

    #[async_trait]
    impl Pollable for Never {
        async fn ready(&mut self) {
            std::future::pending().await
        }
    }

    #[tokio::test]
    async fn pollables_of_dropped_resource_are_ready() {
        let mut table = ResourceTable::new();
        let dropped = table.push(Never).unwrap().rep();
        let pollables = [(); 2].map(|()| subscribe(&mut table, Resource::<Never>::new_borrow(dropped)).unwrap());
        delete_resource::<Never>(&mut table, dropped).unwrap();
        let waits = pollables.iter().map(|pollable| Resource::new_borrow(pollable.rep())).collect();
        assert_eq!(Host::poll(&mut table, waits).await.unwrap().len(), 2);
        for pollable in pollables {
            HostPollable::drop(&mut table, pollable).unwrap();
        }
        assert!(table.is_empty());
    }
}
