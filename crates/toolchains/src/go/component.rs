//! Turns the module of the Go compiler into a component.

use anyhow::Context as _;
use wit_component::{StringEncoding, embed_component_metadata};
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
    crate::core_module::encode(&module).context("converting the Go compiler's output to a component")
}
