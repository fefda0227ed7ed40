//! Finds the built guests of sample-apps/.

use std::{
    env,
    path::{Path, PathBuf},
};

/// If `cargo xtask test` has built only some guests, this variable has their comma-separated names.
pub const BUILT_VARIABLE: &str = "SHOAL_BUILT_GUESTS";

/// The component of the guest `name`. Panics with the remedy if the guest was not built for this run.
pub fn path(name: &str) -> PathBuf {
    let package = name.replace('_', "-");
    if let Ok(built) = env::var(BUILT_VARIABLE) {
        assert!(
            built.split(',').any(|guest| guest == package),
            "this run does not build the guest `{package}`: add it to QUICK_GUESTS in crates/xtask/src/test/tiers.rs"
        );
    }
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sample-apps/target/wasm32-wasip2/release");
    let directory = env::var_os("SHOAL_GUESTS").map_or_else(default, PathBuf::from);
    // The file of a library has underscores where its package has hyphens.
    let found = [&package, &package.replace('-', "_")].iter().find_map(|stem| directory.join(format!("{stem}.wasm")).canonicalize().ok());
    found.unwrap_or_else(|| panic!("{} has no guest `{package}`: run `cargo xtask guests`", directory.display()))
}
