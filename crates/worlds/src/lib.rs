//! The WIT text of Shoal's worlds and of the WASI packages that they use. The worlds are in `wit/`; `build.rs` takes WASI from the
//! sources of the crate that implements it. This crate has no dependencies and does not parse WIT.

macro_rules! wasi_files {
    ($version:literal, $($name:literal),+) => {
        &[$(($name, include_str!(concat!(env!("OUT_DIR"), "/", $version, "/", $name)))),+]
    };
}

/// The file name and text of each package of WASI 0.2. A package comes after the packages that it uses.
pub const WASI_0_2: &[(&str, &str)] =
    wasi_files!("0.2", "io.wit", "clocks.wit", "random.wit", "filesystem.wit", "sockets.wit", "cli.wit", "http.wit");

/// The file name and text of each package of WASI 0.3. A package comes after the packages that it uses.
pub const WASI_0_3: &[(&str, &str)] =
    wasi_files!("0.3", "clocks.wit", "random.wit", "filesystem.wit", "sockets.wit", "cli.wit", "http.wit");

/// The package `shoal:host` for [`WASI_0_2`].
pub const SHOAL_0_2: &str = include_str!("../../../wit/0.2/shoal.wit");

/// The package `shoal:host` for [`WASI_0_3`].
pub const SHOAL_0_3: &str = include_str!("../../../wit/0.3/shoal.wit");

/// Shoal's worlds for one version of WASI, with everything that they use.
#[derive(Debug, Clone, Copy)]
pub struct Worlds {
    /// The WASI version without its patch number, which is also the directory in `wit/`.
    pub version: &'static str,
    /// The text of `shoal.wit`.
    pub shoal: &'static str,
    /// The files of `deps/`.
    pub wasi: &'static [(&'static str, &'static str)],
}

/// The worlds of every supported WASI version.
pub const ALL: [Worlds; 2] =
    [Worlds { version: "0.2", shoal: SHOAL_0_2, wasi: WASI_0_2 }, Worlds { version: "0.3", shoal: SHOAL_0_3, wasi: WASI_0_3 }];

#[cfg(test)]
mod tests {
    #[test]
    fn wasi_comes_from_the_crate_that_the_runtime_links() {
        let entry = concat!("name = \"wasmtime-wasi-http\"\nversion = \"", env!("WASI_HTTP_VERSION"), "\"");
        assert!(include_str!("../../../Cargo.lock").contains(entry), "set VERSION in crates/worlds/build.rs to the version in Cargo.lock");
    }
}
