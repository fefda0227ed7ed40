//! The image module of a component that asks to be preloaded: it has the memory and nothing else, so a node can replace it.

use wasm_encoder::{Encode, EntityType, ExportKind, ExportSection, MemorySection, MemoryType, Module, ModuleType, SectionId};
use wasmparser::{Parser, Payload};

/// The second name under which an image module exports its memory.
pub const MARKER: &str = "shoal-preload";

/// The export of the component that runs its top level.
pub const PREPARE_FUNCTION: &str = "shoal-prepare";

/// The export of the component that returns a page of its memory.
pub const MEMORY_FUNCTION: &str = "shoal-memory";

/// The size of a WebAssembly page.
pub const PAGE_BYTES: usize = 1 << 16;

const EXPORTS: [&str; 2] = ["memory", MARKER];

/// One segment, active, at `i32.const 0`.
const ONE_SEGMENT_AT_ZERO: [u8; 5] = [1, 0, 0x41, 0, 0x0b];

/// An image module whose memory starts with `pages`, each of [`PAGE_BYTES`] and together below 4 GiB.
pub fn module(pages: &[&[u8]]) -> Vec<u8> {
    let (mut module, mut memories, mut exports) = (Module::new(), MemorySection::new(), ExportSection::new());
    memories.memory(memory_type(pages.len() as u64));
    for name in EXPORTS {
        exports.export(name, ExportKind::Memory, 0);
    }
    module.section(&memories).section(&exports);
    // The encoder's data section would make a second copy of the pages.
    let (mut head, mut segment) = (module.finish(), ONE_SEGMENT_AT_ZERO.to_vec());
    let data_bytes = pages.len() * PAGE_BYTES;
    data_bytes.encode(&mut segment);
    head.push(SectionId::Data.into());
    (segment.len() + data_bytes).encode(&mut head);
    let mut parts = vec![head.as_slice(), segment.as_slice()];
    parts.extend_from_slice(pages);
    parts.concat()
}

/// The exports of `module`, if it is an image module.
pub(crate) fn module_type(module: &[u8]) -> Option<ModuleType> {
    let (mut memory, mut names) = (None, Vec::new());
    for payload in Parser::new(0).parse_all(module) {
        match payload.ok()? {
            Payload::MemorySection(all) if all.count() == 1 => memory = Some(MemoryType::from(all.into_iter().next()?.ok()?)),
            Payload::ExportSection(all) if all.count() == 2 => names = all.into_iter().flatten().map(|export| export.name).collect(),
            Payload::Version { .. } | Payload::DataCountSection { .. } | Payload::DataSection(_) => {}
            Payload::CustomSection(_) | Payload::End(_) => {}
            _ => return None,
        }
    }
    let memory = memory.filter(|memory| *memory == memory_type(memory.minimum) && EXPORTS.iter().all(|name| names.contains(name)))?;
    let mut signature = ModuleType::new();
    for name in EXPORTS {
        signature.export(name, EntityType::Memory(memory));
    }
    Some(signature)
}

fn memory_type(minimum: u64) -> MemoryType {
    MemoryType { minimum, maximum: None, memory64: false, shared: false, page_size_log2: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_module_has_a_marked_memory_and_nothing_else() {
        let marked = r#"(export "memory") (export "shoal-preload")"#;
        for (inside, is_image) in [
            (format!(r#"(memory {marked} 1) (data (i32.const 0) "data")"#), true),
            (r#"(memory (export "memory") (export "other") 1)"#.to_owned(), false),
            (format!("(memory {marked} 1 2)"), false),
            (format!("(memory {marked} 1) (memory 1)"), false),
            (format!("(memory {marked} 1) (func)"), false),
        ] {
            assert_eq!(module_type(&wat::parse_str(format!("(module {inside})")).unwrap()).is_some(), is_image, "{inside}");
        }
        let written = module(&[&[1; PAGE_BYTES], &[2; PAGE_BYTES]]);
        assert!(wasmparser::validate(&written).is_ok() && module_type(&written).is_some());
    }
}
