//! Lists the error pages that the program carries. They are part of this crate, so that a changed page compiles no other crate.

use std::{env, fs, io, path::Path};

fn main() -> io::Result<()> {
    let out = env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("cargo sets OUT_DIR"))?;
    fs::write(Path::new(&out).join("error_pages.rs"), error_pages()?)?;
    Ok(())
}

/// A function from an error code to its page, for `shoal explain`.
fn error_pages() -> io::Result<String> {
    let pages = "../../docs/reference/errors";
    println!("cargo::rerun-if-changed={pages}");
    let mut rows = Vec::new();
    for entry in fs::read_dir(pages)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if let Some(code) = name.strip_suffix(".md").filter(|code| code.starts_with('E')) {
            rows.push(format!("Code::{code} => include_str!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/{pages}/{name}\")),\n"));
        }
    }
    rows.sort();
    Ok(format!("fn page(code: Code) -> &'static str {{ match code {{\n{} }} }}", rows.concat()))
}
