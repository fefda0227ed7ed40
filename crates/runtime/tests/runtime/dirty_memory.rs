//! A fresh sandbox never sees the bytes of an earlier one, whether its slot was cleared in place or unmapped.

use runtime::{DirtyPages, Settings};

use crate::support::{TestRuntime, fetch, settings};

#[tokio::test]
async fn memory_is_reset_below_and_above_the_resident_size() {
    for dirty_pages in [settings().dirty_pages, DirtyPages::ResetAll] {
        let bench = TestRuntime::with_settings(Settings { slots: 1, memory_bytes: 64 << 30, dirty_pages, ..settings() });
        // In pages of 64 KiB. Up to 2 MiB stay resident.
        let programs = [4, 12, 32, 33, 48].map(|pages| include_str!("dirty_memory.wat").replace("PAGES", &pages.to_string()));
        let programs = programs.map(|text| bench.program_from_wat(&text));
        for program in programs.iter().chain(programs.iter().rev()).flat_map(|program| [program; 2]) {
            let error = fetch(program, "/").await.unwrap_err();
            assert_eq!(error.code(), "E0307", "the guest has trapped: {error}");
        }
    }
}
