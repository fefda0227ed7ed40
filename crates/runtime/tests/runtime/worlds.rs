//! Holds the worlds of wit/ against the linker: a component that imports every function of a world must start.

use runtime::ProgramConfig;
use wit_component::{ComponentEncoder, StringEncoding, dummy_module, embed_component_metadata};
use wit_parser::{ManglingAndAbi, Resolve};
use worlds::Worlds;

use crate::{
    support::{TestRuntime, config},
    tasks::task_config,
};

/// A component of `world` whose exports trap.
fn component_of(worlds: Worlds, world: &str) -> Vec<u8> {
    let mut resolve = Resolve::default();
    for (name, text) in worlds.wasi {
        resolve.push_str(name, text).unwrap();
    }
    let package = resolve.push_str("shoal.wit", worlds.shoal).unwrap();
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
