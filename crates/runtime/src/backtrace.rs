//! The text of a guest's backtrace. Pure.

use wasmtime::WasmBacktrace;

use crate::limits::BACKTRACE_FRAMES_LOGGED_MAX;

/// The functions through which a panic of Rust becomes a trap.
const PANIC_FUNCTIONS: [&str; 9] = [
    "abort",
    "rust_panic",
    "rust_begin_unwind",
    "__rust",
    "std::panicking::",
    "std::process::abort",
    "std::sys::",
    "core::panicking::",
    "panic_abort::",
];

/// The innermost frames, from the function that has panicked. Frames keep their numbers.
pub(crate) fn text(backtrace: &WasmBacktrace) -> String {
    shortened(&backtrace.to_string())
}

fn shortened(whole: &str) -> String {
    let frames: Vec<&str> = whole.lines().skip(1).collect();
    let first = frames.iter().position(|frame| !is_of_panic(frame) && !is_source_line(frame)).unwrap_or(0);
    let mut count = 0;
    let shown = frames.iter().skip(first).take_while(|frame| {
        count += usize::from(!is_source_line(frame));
        count <= BACKTRACE_FRAMES_LOGGED_MAX
    });
    ["wasm backtrace:"].iter().chain(shown).copied().collect::<Vec<_>>().join("\n")
}

/// It follows its frame, as `at src/main.rs:7:5`.
fn is_source_line(line: &str) -> bool {
    line.trim_start().starts_with("at ")
}

/// A frame is `3: 0x2f4bf - hello.wasm!std[5f0c]::process::abort`. With source lines it lacks the module.
fn is_of_panic(frame: &str) -> bool {
    let Some((_, function)) = frame.split_once('!').or_else(|| frame.split_once("- ")) else { return false };
    let without_hash = function.split_once('[').and_then(|(name, rest)| Some(format!("{name}{}", rest.split_once(']')?.1)));
    let function = without_hash.as_deref().unwrap_or(function);
    PANIC_FUNCTIONS.iter().any(|name| function == *name || (name.contains([':', '_']) && function.starts_with(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backtrace_starts_at_the_function_that_has_panicked() {
        let lines = |functions: &[&str]| functions.iter().map(|function| format!("\n 0: 0x1 - a.wasm!{function}")).collect::<String>();
        for (functions, skipped) in [
            (&["abort", "std[5f0c]::process::abort", "__rustc[1]::rust_begin_unwind", "core::panicking::panic_fmt", "shop::pay"][..], 4),
            (&["abort_order", "std::panicking::try", "shop::pay"], 0),
            (&["abort"], 0),
        ] {
            let expected = format!("wasm backtrace:{}", lines(&functions[skipped..]));
            assert_eq!(shortened(&format!("error while executing at wasm backtrace:{}", lines(functions))), expected);
        }
        let (abort, pay) =
            ("\n 0: 0x1 - abort\n   at abort.c:5:5\n   - core::panicking::panic\n   at a.rs:1:1", "\n 1: 0x2 - shop::pay\n   at b.rs:7:5");
        assert_eq!(shortened(&format!("error:{abort}{pay}")), format!("wasm backtrace:{pay}"));
        assert_eq!(shortened(&lines(&["shop::pay"; 99])).lines().count(), 1 + BACKTRACE_FRAMES_LOGGED_MAX);
    }
}
