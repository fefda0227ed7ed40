//! Links the drafts of `wasi:config/store`, and Spin's variables.

use wasmtime::{
    StoreContextMut,
    component::{ComponentType, Linker, Lower},
};

use crate::capabilities::host_state::HostState;

type Store<'a> = StoreContextMut<'a, HostState>;

#[derive(ComponentType, Lower)]
#[component(variant)]
#[expect(dead_code, reason = "the values are in memory, so reading them cannot fail")]
enum ConfigError {
    #[component(name = "upstream")]
    Upstream(String),
    #[component(name = "io")]
    Io(String),
}

#[derive(ComponentType, Lower)]
#[component(variant)]
#[expect(dead_code, reason = "the type must have all cases of the interface")]
enum VariableError {
    #[component(name = "invalid-name")]
    InvalidName(String),
    #[component(name = "undefined")]
    Undefined(String),
    #[component(name = "provider")]
    Provider(String),
    #[component(name = "other")]
    Other(String),
}

pub(crate) fn link_wasi_02(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    for name in ["wasi:config/store@0.2.0-rc.1", "wasi:config/store@0.2.0-draft-2024-09-27", "wasi:config/store@0.2.0-draft"] {
        let mut config = linker.instance(name)?;
        config.func_wrap("get", |store: Store<'_>, (key,): (String,)| {
            Ok((Ok::<_, ConfigError>(store.data().config.0.get(&key).cloned()),))
        })?;
        config.func_wrap("get-all", |store: Store<'_>, (): ()| {
            let all: Vec<_> = store.data().config.0.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
            Ok((Ok::<_, ConfigError>(all),))
        })?;
    }
    linker
        .instance("fermyon:spin/variables@2.0.0")?
        .func_wrap("get", |store: Store<'_>, (name,): (String,)| Ok((variable(store.data(), &name),)))
}

pub(crate) fn link_wasi_03(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    linker.instance("spin:variables/variables@3.0.0")?.func_wrap_concurrent("get", |store, (name,): (String,)| {
        Box::pin(async move { Ok((store.with(|mut store| variable(store.data_mut(), &name)),)) })
    })
}

fn variable(host: &HostState, name: &str) -> Result<String, VariableError> {
    let undefined = || VariableError::Undefined(format!("`config` and `secrets` of the component have no key `{}`", name.escape_debug()));
    host.config.0.get(name).cloned().ok_or_else(undefined)
}
