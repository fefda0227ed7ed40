//! Spin's key-value interfaces: the blocking `fermyon:spin/key-value@2.0.0` and the asynchronous `spin:key-value@3.0.0`.

use storage::{StoreError, command::Write};
use wasmtime::component::{Accessor, ComponentType, FutureReader, Linker, Lower, Resource, StreamReader};

use super::{
    bucket::{Bucket, BucketHandle, error_text},
    limited::Limited,
    resources::{Store, define_blocking, define_resource, open},
};
use crate::capabilities::host_state::HostState;

type Key = (Resource<Bucket>, String);
type KeyAndValue = (Resource<Bucket>, String, Vec<u8>);

#[derive(ComponentType, Lower, wasmtime::component::Lift)]
#[component(variant)]
enum Error {
    #[component(name = "store-table-full")]
    StoreTableFull,
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::NotFound(_) => Self::NoSuchStore,
            StoreError::Denied(_) => Self::AccessDenied,
            other => Self::Other(error_text(&other)),
        }
    }
}

pub(super) fn link_blocking(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    let store = &mut linker.instance("fermyon:spin/key-value@2.0.0")?;
    define_resource::<Bucket>(store, "store")?;
    store.func_wrap("[static]store.open", |mut store: Store<'_>, (label,): (String,)| {
        Ok((open(store.data_mut(), &label)?.ok_or(Error::NoSuchStore),))
    })?;
    define_blocking(store, "[method]store.get", |host, (bucket, key): Key| Ok(host.table.get(&bucket)?.handle().get::<Error>(key)))?;
    define_blocking(store, "[method]store.exists", |host, (bucket, key): Key| Ok(host.table.get(&bucket)?.handle().exists::<Error>(key)))?;
    define_blocking(store, "[method]store.set", |host, (bucket, key, value): KeyAndValue| {
        Ok(host.table.get(&bucket)?.handle().write::<Error>(Write::set(key, value)))
    })?;
    define_blocking(store, "[method]store.delete", |host, (bucket, key): Key| {
        Ok(host.table.get(&bucket)?.handle().write::<Error>(Write::delete(key)))
    })?;
    define_blocking(store, "[method]store.get-keys", |host, (bucket,): (Resource<Bucket>,)| {
        Ok(host.table.get(&bucket)?.handle().all_keys::<Error>())
    })
}

pub(super) fn link_concurrent(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    let store = &mut linker.instance("spin:key-value/key-value@3.0.0")?;
    define_resource::<Bucket>(store, "store")?;
    store.func_wrap_concurrent("[static]store.open", |store, (label,): (String,)| {
        Box::pin(async move { Ok((store.with(|mut store| open(store.data_mut(), &label))?.ok_or(Error::NoSuchStore),)) })
    })?;
    store.func_wrap_concurrent("[method]store.get", |store, (bucket, key): Key| {
        Box::pin(async move { Ok((handle(store, &bucket)?.get::<Error>(key).await,)) })
    })?;
    store.func_wrap_concurrent("[method]store.exists", |store, (bucket, key): Key| {
        Box::pin(async move { Ok((handle(store, &bucket)?.exists::<Error>(key).await,)) })
    })?;
    store.func_wrap_concurrent("[method]store.set", |store, Limited(parameters): Limited<KeyAndValue>| {
        Box::pin(async move {
            Ok((match parameters {
                Ok((bucket, key, value)) => handle(store, &bucket)?.write::<Error>(Write::set(key, value)).await,
                Err(error) => Err(error.into()),
            },))
        })
    })?;
    store.func_wrap_concurrent("[method]store.delete", |store, (bucket, key): Key| {
        Box::pin(async move { Ok((handle(store, &bucket)?.write::<Error>(Write::delete(key)).await,)) })
    })?;
    store.func_wrap_concurrent("[method]store.get-keys", |store, (bucket,): (Resource<Bucket>,)| {
        Box::pin(async move {
            let (keys, result) = match handle(store, &bucket)?.all_keys::<Error>().await {
                Ok(keys) => (keys, Ok(())),
                Err(error) => (Vec::new(), Err(error)),
            };
            store.with(|mut store| {
                let keys = StreamReader::new(&mut store, keys)?;
                Ok(((keys, FutureReader::new(&mut store, async move { wasmtime::error::Ok(result) })?),))
            })
        })
    })
}

fn handle(store: &Accessor<HostState>, bucket: &Resource<Bucket>) -> wasmtime::Result<BucketHandle> {
    store.with(|mut store| Ok(store.data_mut().table().get(bucket)?.handle()))
}
