//! Links the component as the Rust template of `shoal new` does.

fn main() {
    println!("cargo::rustc-link-arg-bins=--initial-heap=524288");
}
