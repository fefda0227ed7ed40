//! Guesses the source language of a component from its producers section. It decides only which imports count as the
//! program's own.

use crate::interface::{Interface, is_of_spin};

/// A lower-case substring of a producer name, and its language. The first match wins: interpreters bundle a C library
/// and Rust's standard library links one, so the last tool comes before the compilers of the parts.
const PRODUCER_LANGUAGES: [(&str, &str); 17] = [
    ("componentize-py", "Python"),
    ("python", "Python"),
    ("componentize_qjs", "JavaScript"),
    ("componentize-js", "JavaScript"),
    ("componentizejs", "JavaScript"),
    ("starlingmonkey", "JavaScript"),
    ("javascript", "JavaScript"),
    ("tinygo", "Go"),
    ("go", "Go"),
    ("dotnet", "C#"),
    ("c#", "C#"),
    ("moonbit", "MoonBit"),
    ("rust", "Rust"),
    ("zig", "Zig"),
    ("swift", "Swift"),
    ("c_plus_plus", "C++"),
    ("c11", "C"),
];

/// Packages that the C library, and so every compiled language, imports.
const STANDARD_PACKAGES: [&str; 5] = ["wasi:cli", "wasi:clocks", "wasi:filesystem", "wasi:io", "wasi:random"];

/// True when the runtime of `language` imports `interface` into every component: Python's uses sockets, JavaScript's
/// has `fetch`.
pub(crate) fn is_runtime_import(language: &str, interface: &Interface<'_>) -> bool {
    match (language, interface.package, interface.name) {
        ("Python", "wasi:sockets", _) | ("JavaScript", "wasi:http", "types" | "outgoing-handler" | "client") => true,
        ("Python" | "JavaScript", ..) if is_of_spin(interface) => !matches!(interface.name, "key-value" | "variables"),
        (_, package, _) => STANDARD_PACKAGES.contains(&package),
    }
}

/// .NET's core library. C# toolchains leave no producer entry of their own, only those of parts in C and Rust.
const DOTNET_CORE_LIBRARY: &[u8] = b"System.Private.CoreLib";

/// Replaces a guess that may come from a part written in C or Rust, when `bytes` contain .NET's core library.
pub(crate) fn refine_guess(guess: Option<String>, bytes: &[u8]) -> Option<String> {
    let may_be_part = matches!(guess.as_deref(), None | Some("Rust" | "C" | "C++"));
    if may_be_part && memchr::memmem::find(bytes, DOTNET_CORE_LIBRARY).is_some() { Some("C#".to_owned()) } else { guess }
}

/// Whether a component, or its compiled code, answers through the one `FetchEvent` of StarlingMonkey. That is never reset, so a second request
/// would run with the method and headers of the first. A program that exports its own handler has generated bindings for it.
pub fn uses_fetch_event(bytes: &[u8]) -> bool {
    let has = |text: &str| memchr::memmem::find(bytes, text.as_bytes()).is_some();
    has("FetchEvent#respondWith") && !has("export_incomingHandler")
}

/// Whether a component has Django in the index of its packages, and a Python runtime that does not check Django's settings.
pub fn has_unchecked_django(bytes: &[u8]) -> bool {
    let has = |text: &str| memchr::memmem::find(bytes, text.as_bytes()).is_some();
    has(r#""django":{"__init__.py":["#) && !has("serve/django_safety.py")
}

/// The language that the producer names in `notes` indicate.
pub(crate) fn guess(notes: &[String]) -> Option<String> {
    let notes: Vec<String> = notes.iter().map(|note| note.to_lowercase()).collect();
    // A short name such as `go` occurs inside other words.
    let matches = |name: &str| notes.iter().any(|note| note == name || name.len() > 3 && note.contains(name));
    PRODUCER_LANGUAGES.iter().find(|(name, _)| matches(name)).map(|(_, language)| (*language).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guesses_language_from_producers() {
        let guess = |notes: &[&str]| guess(&notes.iter().map(|&note| note.to_owned()).collect::<Vec<_>>());
        assert_eq!(guess(&["C11", "clang", "Rust", "rustc", "wit-component"]).as_deref(), Some("Rust"));
        assert_eq!(guess(&["C11", "C_plus_plus_14", "ComponentizeJS"]).as_deref(), Some("JavaScript"));
        assert_eq!(guess(&["Rust", "C11", "componentize-py"]).as_deref(), Some("Python"));
        assert_eq!(guess(&["Rust", "rustc", "libpython3.14.so"]).as_deref(), Some("Python"));
        assert_eq!(guess(&["Rust", "rustc", "componentize_qjs_runtime.wasm"]).as_deref(), Some("JavaScript"));
        assert_eq!(guess(&["Go", "TinyGo"]).as_deref(), Some("Go"));
        assert_eq!(guess(&["cargo"]), None, "`go` must match a whole word");
        assert_eq!(guess(&[]), None);
    }
}
