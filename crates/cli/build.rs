//! Lists the files of the toolchains that the program carries.

use std::{env, fs, io, path::Path};

/// Not the whole directory: a developer has packages installed there.
const JAVASCRIPT: [&str; 5] = ["package.json", "package-lock.json", "tsconfig.json", "build", "runtime"];

fn main() -> io::Result<()> {
    let (root, mut entries) = (Path::new("toolchains/javascript"), Vec::new());
    let mut open = JAVASCRIPT.map(|name| root.join(name)).to_vec();
    open.iter().for_each(|path| println!("cargo::rerun-if-changed={}", path.display()));
    while let Some(path) = open.pop() {
        if path.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| entry.map(|entry| open.push(entry.path())))?;
        } else {
            let name = path.strip_prefix(root).map_err(io::Error::other)?;
            entries.push(format!(r#"({name:?}, include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/", {path:?})))"#));
        }
    }
    entries.sort();
    fs::write(Path::new(&env::var_os("OUT_DIR").expect("cargo sets it")).join("javascript.rs"), format!("&[{}]", entries.join(",\n")))
}
