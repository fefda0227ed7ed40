//! Turns the module of the Go compiler into a component.

use anyhow::Context as _;
use wasi_preview1_component_adapter_provider::{WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

const WORLD: &str = include_str!("../../go/glue/world.wit");

pub fn encode(mut module: Vec<u8>) -> anyhow::Result<Vec<u8>> {
    let mut resolve = Resolve::default();
    for (name, text) in worlds::WASI_0_3 {
        resolve.push_str(name, text)?;
    }
    let package = resolve.push_str("world.wit", WORLD)?;
    let world = resolve.select_world(&[package], None)?;
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false)?;
    // The node validates it.
    let mut encoder = ComponentEncoder::default();
    let adapted = encoder.validate(false).module(&module);
    let adapted = adapted.and_then(|encoder| encoder.adapter(WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER));
    adapted.and_then(|encoder| encoder.encode()).context("converting the Go compiler's output to a component")
}
