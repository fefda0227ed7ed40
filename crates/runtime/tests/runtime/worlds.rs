//! Holds the worlds of wit/ against the linker: a component that imports every function of a world must start.

use inspect::{compose::compose, dependency_access::Denied};
use model::{
    dependency::{Composition, Group, Wiring},
    id::Digest,
};
use runtime::ProgramConfig;
use wit_component::{ComponentEncoder, StringEncoding, dummy_module, embed_component_metadata};
use wit_parser::{ManglingAndAbi, Resolve};
use worlds::Worlds;

use crate::{
    support::{TestRuntime, config},
    tasks::task_config,
};

/// A library with every import of the host, and a service that imports the library.
const PARTS: &str = "
    interface counts { count: func(words: map<string, u32>) -> u32; }
    world library { include imports; export counts; }
    world user { include service; import counts; }";

/// A component of `world` whose exports trap.
fn component_of(worlds: Worlds, world: &str) -> Vec<u8> {
    let mut resolve = Resolve::default();
    for (name, text) in worlds.wasi {
        resolve.push_str(name, text).unwrap();
    }
    let package = resolve.push_str("shoal.wit", &format!("{}{PARTS}", worlds.shoal)).unwrap();
    let world = resolve.select_world(&[package], Some(world)).unwrap();
    let mut module = dummy_module(&resolve, world, ManglingAndAbi::Standard32, wit_component::IndexType::I32);
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    ComponentEncoder::default().module(&module).unwrap().validate(true).encode().unwrap()
}

async fn check(world: &str, config: fn() -> ProgramConfig) {
    let bench = TestRuntime::new();
    for worlds in worlds::ALL {
        let version = worlds.version;
        let code = bench.open(&component_of(worlds, world));
        let program = bench.runtime.program(&code, config()).unwrap_or_else(|error| panic!("{world} of {version}: {error}"));
        assert_eq!(program.probe().await, Ok(()), "{world} of {version}");
    }
}

#[tokio::test]
async fn service_worlds_link() {
    check("service", config).await;
}

#[tokio::test]
async fn job_worlds_link() {
    check("job", task_config).await;
}

#[tokio::test]
async fn a_dependency_with_every_import_links_whatever_it_inherits() {
    let bench = TestRuntime::new();
    let everything = [Group::Egress, Group::Env, Group::Files, Group::Stores];
    for (user, library) in worlds::ALL.into_iter().flat_map(|user| worlds::ALL.map(|library| (user, library))) {
        for inherit in [&[][..], &everything[..1], &everything] {
            let wiring = Wiring { digest: Digest([0; 32]), export: Some(counts_of(library)), inherit: inherit.iter().copied().collect() };
            let composition = Composition { main: wiring.digest, uses: [(counts_of(user), wiring)].into() };
            let case = format!("{} uses {} with {inherit:?}", user.version, library.version);
            let parts = [component_of(user, "user"), component_of(library, "library")];
            let wasm = compose(&composition, &parts).unwrap_or_else(|error| panic!("{case}: {error}"));
            let imports = inspect::inspect(&wasm).unwrap().imports;
            let mut denied = imports.iter().filter_map(|import| Denied::from_import_name(&import.name));
            assert_eq!(denied.all(|denied| denied.interface.starts_with("wasi:cli/exit")), inherit == everything, "{case}");
            let program = bench.runtime.program(&bench.open(&wasm), config()).unwrap_or_else(|error| panic!("{case}: {error}"));
            assert_eq!(program.probe().await, Ok(()), "{case}");
        }
    }
}

fn counts_of(worlds: Worlds) -> String {
    format!("shoal:host/counts@{}.0", worlds.version)
}
