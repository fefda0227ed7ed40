//! `wasi:keyvalue` in its drafts `0.2.0-draft` and `0.2.0-draft2`.

use futures_util::TryFutureExt;
use storage::{
    Entry, StoreError,
    command::{Condition, Refusal, Write},
};
use wasmtime::component::{ComponentType, Linker, LinkerInstance, Lower, Resource};

use super::{
    bucket::{Bucket, BucketHandle, error_text},
    limited::Limited,
    resources::{Store, define_blocking, define_resource, open},
};
use crate::capabilities::host_state::HostState;

/// The interface of which two incompatible forms are in use.
pub(super) const BATCH_DRAFT2: &str = "wasi:keyvalue/batch@0.2.0-draft2";

type Interface<'a> = LinkerInstance<'a, HostState>;
type Key = (Resource<Bucket>, String);
type Keys = (Resource<Bucket>, Vec<String>);

#[derive(ComponentType, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct KeyResponse<C> {
    keys: Vec<String>,
    cursor: Option<C>,
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum CasError {
    #[component(name = "store-error")]
    StoreError(Error),
    #[component(name = "cas-failed")]
    CasFailed(Resource<Cas>),
}

/// A compare-and-swap. It keeps no value, so that open ones hold no memory of the host.
struct Cas {
    bucket: BucketHandle,
    key: String,
    /// What the guest saw last.
    seen: Condition,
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

pub(super) fn link_draft(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    let mut store = linker.instance("wasi:keyvalue/store@0.2.0-draft")?;
    define_store(&mut store)?;
    store.func_wrap_async("[method]bucket.list-keys", |store, parameters| Box::new(list_by_number(store, parameters)))?;
    define_blocking(&mut linker.instance("wasi:keyvalue/atomics@0.2.0-draft")?, "increment", |host, parameters| {
        let (bucket, key, delta): (Resource<Bucket>, String, u64) = parameters;
        let bucket = host.table.get(&bucket)?.handle();
        Ok(async move {
            let delta = i64::try_from(delta).map_err(|_| StoreError::Refused(Refusal::Overflow))?;
            Ok::<_, Error>(bucket.add(key, delta).await?.cast_unsigned())
        })
    })?;
    let mut batch = linker.instance("wasi:keyvalue/batch@0.2.0-draft")?;
    define_batch_writes(&mut batch)?;
    define_get_many_of_optional_pairs(&mut batch)
}

pub(super) fn link_draft2(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    let mut store = linker.instance("wasi:keyvalue/store@0.2.0-draft2")?;
    define_store(&mut store)?;
    define_blocking(&mut store, "[method]bucket.list-keys", |host, (bucket, cursor): (Resource<Bucket>, Option<String>)| {
        Ok(host.table.get(&bucket)?.handle().keys(cursor).map_ok(|(keys, cursor)| KeyResponse { keys, cursor }).map_err(Error::from))
    })?;
    let mut atomics = linker.instance("wasi:keyvalue/atomics@0.2.0-draft2")?;
    define_blocking(&mut atomics, "increment", |host, (bucket, key, delta): (Resource<Bucket>, String, i64)| {
        Ok(host.table.get(&bucket)?.handle().add(key, delta).map_err(Error::from))
    })?;
    define_resource::<Cas>(&mut atomics, "cas")?;
    atomics.func_wrap_async("[static]cas.new", |mut store, (bucket, key): Key| {
        Box::new(async move {
            let bucket = store.data().table.get(&bucket)?.handle();
            Ok((begin_cas(&mut store, bucket, key).await?,))
        })
    })?;
    atomics.func_wrap_async("[method]cas.current", |store, parameters| Box::new(current(store, parameters)))?;
    atomics.func_wrap_async("swap", |store, parameters| Box::new(swap(store, parameters)))?;
    let mut batch = linker.instance(BATCH_DRAFT2)?;
    define_batch_writes(&mut batch)?;
    // Spin's form.
    define_blocking(&mut batch, "get-many", |host, (bucket, keys): Keys| {
        Ok(host.table.get(&bucket)?.handle().get_many(keys).map_err(Error::from))
    })
}

/// `get-many` as the WASI repository declares it in both drafts.
pub(super) fn define_get_many_of_optional_pairs(batch: &mut Interface<'_>) -> wasmtime::Result<()> {
    define_blocking(batch, "get-many", |host, (bucket, keys): Keys| {
        let pairs = host.table.get(&bucket)?.handle().get_many(keys).map_err(Error::from);
        Ok(pairs.map_ok(|pairs| pairs.into_iter().map(|(key, value)| Some((key, value?))).collect::<Vec<_>>()))
    })
}

/// What both drafts have in `store`.
fn define_store(store: &mut Interface<'_>) -> wasmtime::Result<()> {
    define_resource::<Bucket>(store, "bucket")?;
    store.func_wrap("open", |mut store: Store<'_>, (name,): (String,)| Ok((open(store.data_mut(), &name)?.ok_or(Error::NoSuchStore),)))?;
    define_blocking(store, "[method]bucket.get", |host, (bucket, key): Key| Ok(host.table.get(&bucket)?.handle().get::<Error>(key)))?;
    define_blocking(store, "[method]bucket.exists", |host, (bucket, key): Key| Ok(host.table.get(&bucket)?.handle().exists::<Error>(key)))?;
    define_blocking(store, "[method]bucket.set", |host, (bucket, key, value): (Resource<Bucket>, String, Vec<u8>)| {
        Ok(host.table.get(&bucket)?.handle().write::<Error>(Write::set(key, value)))
    })?;
    define_blocking(store, "[method]bucket.delete", |host, (bucket, key): Key| {
        Ok(host.table.get(&bucket)?.handle().write::<Error>(Write::delete(key)))
    })
}

fn define_batch_writes(batch: &mut Interface<'_>) -> wasmtime::Result<()> {
    define_blocking(batch, "set-many", |host, (bucket, pairs): (Resource<Bucket>, Vec<(String, Vec<u8>)>)| {
        Ok(host.table.get(&bucket)?.handle().write_many::<Error>(pairs.into_iter().map(|(key, value)| Write::set(key, value)).collect()))
    })?;
    define_blocking(batch, "delete-many", |host, (bucket, keys): Keys| {
        Ok(host.table.get(&bucket)?.handle().write_many::<Error>(keys.into_iter().map(Write::delete).collect()))
    })
}

async fn list_by_number(
    mut store: Store<'_>,
    (bucket, number): (Resource<Bucket>, Option<u64>),
) -> wasmtime::Result<(Result<KeyResponse<u64>, Error>,)> {
    let open = store.data().table.get(&bucket)?;
    let handle = open.handle();
    let cursor = open.cursor(number);
    let page = async { handle.keys(cursor?).await }.await;
    let open = store.data_mut().table().get_mut(&bucket)?;
    Ok((page.map(|(keys, cursor)| KeyResponse { keys, cursor: cursor.map(|key| open.number_cursor(key)) }).map_err(Error::from),))
}

fn condition_of(entry: Option<&Entry>) -> Condition {
    entry.map_or(Condition::Absent, |entry| Condition::Version(entry.version))
}

async fn begin_cas(store: &mut Store<'_>, bucket: BucketHandle, key: String) -> wasmtime::Result<Result<Resource<Cas>, Error>> {
    Ok(match bucket.clone().entry(key.clone()).await {
        Ok(entry) => Ok(store.data_mut().table().push(Cas { bucket, key, seen: condition_of(entry.as_ref()) })?),
        Err(error) => Err(error.into()),
    })
}

async fn current(mut store: Store<'_>, (cas,): (Resource<Cas>,)) -> wasmtime::Result<(Result<Option<Vec<u8>>, Error>,)> {
    let Cas { bucket, key, .. } = store.data().table.get(&cas)?;
    let reading = bucket.clone().entry(key.clone());
    let entry = reading.await;
    if let Ok(entry) = &entry {
        store.data_mut().table().get_mut(&cas)?.seen = condition_of(entry.as_ref());
    }
    Ok((entry.map(|entry| entry.map(|entry| entry.value.into())).map_err(Error::from),))
}

async fn swap(mut store: Store<'_>, (cas, Limited(value)): (Resource<Cas>, Limited<Vec<u8>>)) -> wasmtime::Result<(Result<(), CasError>,)> {
    let Cas { bucket, key, seen } = store.data_mut().table().delete(cas)?;
    let value = match value {
        Ok(value) => value,
        Err(error) => return Ok((Err(CasError::StoreError(error.into())),)),
    };
    let write = Write::Set { key: key.clone(), value: value.into(), ttl_ms: None, condition: seen };
    Ok((match bucket.clone().write(write).await {
        Ok(()) => Ok(()),
        Err(StoreError::Refused(Refusal::ConditionFailed { found })) => {
            let seen = found.map_or(Condition::Absent, Condition::Version);
            Err(CasError::CasFailed(store.data_mut().table().push(Cas { bucket, key, seen })?))
        }
        Err(other) => Err(CasError::StoreError(other.into())),
    },))
}
