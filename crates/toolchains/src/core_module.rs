//! Turns a core module that carries its WIT world into a component. Spin's SDKs build such modules for the target wasm32-wasip1.

use wasi_preview1_component_adapter_provider::{WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER};
use wasmparser::{Parser, Payload};
use wit_component::ComponentEncoder;

/// `None` for any other file, and for a module that does not fit its world.
pub fn to_component(wasm: &[u8]) -> Option<Vec<u8>> {
    let payloads = || Parser::new(0).parse_all(wasm).map_while(Result::ok);
    let is_world = |payload| matches!(payload, Payload::CustomSection(section) if section.name().starts_with("component-type"));
    let has_main =
        |payload| matches!(payload, Payload::ExportSection(all) if all.clone().into_iter().flatten().any(|one| one.name == "_start"));
    (Parser::is_core_wasm(wasm) && payloads().any(is_world) && !payloads().any(has_main)).then(|| encode(wasm).ok())?
}

/// `module` has its world in a custom section. The result is not validated, because a node does that.
pub(crate) fn encode(module: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut encoder = ComponentEncoder::default();
    encoder.validate(false).module(module)?.adapter(WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER)?.encode()
}

#[cfg(test)]
mod tests {
    use wit_component::{StringEncoding, embed_component_metadata};

    use super::*;

    #[test]
    fn only_a_module_with_a_world_and_without_main_is_converted() {
        let mut resolve = wit_parser::Resolve::default();
        let package = resolve.push_str("a.wit", "package test:a; world a { export f: func(); }").unwrap();
        let world = resolve.select_world(&[package], None).unwrap();
        for (export, has_world, expected) in [("", true, true), ("", false, false), (r#"(export "_start")"#, true, false)] {
            let mut module = wat::parse_str(format!(r#"(module (memory (export "memory") 1) (func (export "f") {export}))"#)).unwrap();
            if has_world {
                embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
            }
            assert_eq!(to_component(&module).is_some_and(|wasm| Parser::is_component(&wasm)), expected, "{export} {has_world}");
        }
    }
}
