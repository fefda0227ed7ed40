//! Lists the sources that the program carries.

use std::{env, fs, io, path::Path};

/// Not the whole directory: a developer has packages installed there.
const JAVASCRIPT: [&str; 5] = ["package.json", "package-lock.json", "tsconfig.json", "build", "runtime"];
const PYTHON: [&str; 4] = ["requirements.txt", "wit", "builder", "sandbox"];
const GO: [&str; 2] = ["glue", "adapt"];
const RUST: [&str; 1] = ["crates"];
const RECIPES: [&str; 7] = [
    "engine",
    "recipes/__init__.py",
    "recipes/c_compiler.py",
    "recipes/workshop",
    "recipes/javascript",
    "recipes/python_base",
    "recipes/python_packages",
];

fn main() -> io::Result<()> {
    let out = env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("cargo sets OUT_DIR"))?;
    for (language, names) in [("javascript", &JAVASCRIPT[..]), ("python", &PYTHON), ("go", &GO), ("rust", &RUST)] {
        fs::write(Path::new(&out).join(format!("{language}.rs")), toolchain(language, names)?)?;
    }
    fs::write(Path::new(&out).join("recipes.rs"), toolchain(".", &RECIPES)?)
}

/// A slice of names and contents.
fn toolchain(directory: &str, names: &[&str]) -> io::Result<String> {
    let (root, mut entries) = (Path::new(directory), Vec::new());
    let mut open: Vec<_> = names.iter().map(|name| root.join(name)).collect();
    open.iter().for_each(|path| println!("cargo::rerun-if-changed={}", path.display()));
    while let Some(path) = open.pop() {
        // Files of editors and tools must not change the digest of a recipe.
        let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        if is_hidden || path.ends_with("__pycache__") || path.ends_with("target") {
            continue;
        }
        if path.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| entry.map(|entry| open.push(entry.path())))?;
        } else {
            let name = path.strip_prefix(root).map_err(io::Error::other)?;
            entries.push(format!(r#"({name:?}, include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/", {path:?})))"#));
        }
    }
    entries.sort();
    Ok(format!("&[{}]", entries.join(",\n")))
}
