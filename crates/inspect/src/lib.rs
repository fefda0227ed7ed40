//! Reads the metadata of a `.wasm` file without compiling it: imports, exports, language and kind of handler. Compares them with the
//! interfaces that this host offers. This is the only crate that uses wasmparser. It accepts any bytes without a panic.
//!
//! Start at [`inspect`] for the metadata of a file and at [`host_interfaces::incompatibilities`] for what prevents it from running.

pub mod compose;
mod concurrency;
pub mod dependencies;
pub mod dependency_access;
mod error;
pub mod estimate;
mod features;
pub mod host_interfaces;
pub mod image;
mod inspection;
mod interface;
mod language;
pub mod lifecycle;
pub mod limits;
pub mod listen;
pub mod permission;
mod requirements;
mod scan;
pub mod shared_modules;
pub mod sites;
mod volumes;
pub mod warnings;

use std::{collections::BTreeSet, thread};

use model::id::Digest;

pub use error::{CoreModule, InspectError, NotWasm};
pub use features::WASM_FEATURES;
pub use inspection::{Export, ExternKind, Handler, Import, Inspection};
pub use interface::{Interface, Version};
pub use language::{has_unchecked_django, uses_fetch_event};
pub use requirements::SandboxRequirements;

/// Stands for the exports of a site. No component can have a name with a space.
const SITE_EXPORT: &str = "static site";

/// Beside it, for a site without a home page.
const NO_INDEX_EXPORT: &str = "no index";

impl Inspection {
    /// The imported interfaces that a namespace can restrict, sorted and unique.
    pub fn grantable_interfaces(&self) -> Vec<String> {
        let asked: BTreeSet<_> = self
            .imports
            .iter()
            .filter(|import| !host_interfaces::is_always_linked(&import.name))
            .map(|import| import.name.clone())
            .collect();
        asked.into_iter().collect()
    }

    /// The facts of a site, which imports nothing and answers requests.
    pub fn of_site(size: u64, digest: Digest, has_index: bool) -> Self {
        let exports: Vec<String> = [SITE_EXPORT].into_iter().chain((!has_index).then_some(NO_INDEX_EXPORT)).map(str::to_owned).collect();
        Self::from_names(size, digest, None, &[], &exports)
    }

    /// Whether the artifact is a site without `index.html` at its top.
    pub fn lacks_index(&self) -> bool {
        self.exports.iter().any(|export| export.name == NO_INDEX_EXPORT)
    }

    /// Whether the artifact is a site and no component.
    pub fn is_site(&self) -> bool {
        self.exports.iter().any(|export| export.name == SITE_EXPORT)
    }

    /// Whether it can be the program of a Job: it exports `wasi:cli/run` of WASI 0.2 or 0.3, possibly beside an HTTP handler.
    pub fn exports_run(&self) -> bool {
        let is_offered =
            |version: Version| [host_interfaces::WASI_02, host_interfaces::WASI_03].iter().any(|own| version.is_compatible_with(own));
        let mut interfaces = self.exports.iter().filter_map(Export::interface);
        interfaces.any(|one| (one.package, one.name) == ("wasi:cli", "run") && one.version.is_some_and(is_offered))
    }

    /// Builds an inspection from names that another component read from the file.
    pub fn from_names(size: u64, digest: Digest, language: Option<String>, imports: &[String], exports: &[String]) -> Self {
        let kind = |name: &str| if name.contains(':') { ExternKind::Instance } else { ExternKind::Function };
        let imports: Vec<_> = imports.iter().map(|name| Import { name: name.clone(), kind: kind(name) }).collect();
        let exports: Vec<_> = exports.iter().map(|name| Export { name: name.clone(), kind: kind(name) }).collect();
        let handler = Handler::from_exports(&exports);
        let needs_concurrency = host_interfaces::targets_wasi_03(&imports, &exports);
        Self { size, digest, language, imports, exports, handler, needs_concurrency, needs: SandboxRequirements::default() }
    }
}

impl Handler {
    fn from_exports(exports: &[Export]) -> Self {
        let version = |package: &str, name: &str| {
            let found = exports.iter().filter_map(Export::interface).find(|one| one.package == package && one.name == name)?;
            found.version
        };
        let is_of = |found: &Option<Version>, release: Version| found.as_ref().is_some_and(|version| version.is_compatible_with(&release));
        let newer = version("wasi:http", "handler");
        let older = version("wasi:http", "incoming-handler");
        if is_of(&newer, host_interfaces::WASI_03) {
            Self::Http03
        } else if is_of(&older, host_interfaces::WASI_02) {
            Self::Http02
        } else if newer.is_some() {
            Self::Http03
        } else if version("wasi:cli", "run").is_some() {
            Self::Command
        } else {
            Self::None
        }
    }
}

/// Reads the facts of a component, or of a site.
///
/// A component for a release candidate of WASI 0.3 is read but not validated, because its encoding may be obsolete;
/// [`host_interfaces::incompatibilities`] rejects it by version.
///
/// # Errors
/// The file has another format, is truncated, invalid, a core module, uses a feature outside [`WASM_FEATURES`], or exceeds a limit.
pub fn inspect(bytes: &[u8]) -> Result<Inspection, InspectError> {
    let size = u64::try_from(bytes.len()).expect("a length fits into 64 bits");
    if size > limits::COMPONENT_BYTES_MAX {
        return Err(InspectError::TooLarge { size });
    }
    if site::is_site(bytes) {
        site::Site::check(bytes).map_err(InspectError::DamagedSite)?;
        return Ok(Inspection::of_site(size, Digest::of(bytes), site::has_index(bytes)));
    }
    // Scan and digest take about the same time, and the user waits for both: 3 ms for 300 KB on a 2 GHz Xeon.
    let (found, digest) = thread::scope(|scope| {
        let digest = thread::Builder::new().spawn_scoped(scope, || Digest::of(bytes));
        (scan::scan(bytes), digest.ok().and_then(|digest| digest.join().ok()))
    });
    let found = found?;
    let digest = digest.unwrap_or_else(|| Digest::of(bytes));
    let handler = Handler::from_exports(&found.exports);
    let needs_concurrency = found.uses_async || host_interfaces::targets_wasi_03(&found.imports, &found.exports);
    let exports = found.exports;
    let is_needed = |index: usize, import: &Import| !found.type_only_imports.contains(&index) || host_interfaces::is_offered(&import.name);
    let imports =
        found.imports.into_iter().enumerate().filter(|(index, import)| is_needed(*index, import)).map(|(_, import)| import).collect();
    let language = language::refine_guess(found.language, bytes);
    let needs = found.needs;
    let inspection = Inspection { size, digest, language, imports, exports, handler, needs_concurrency, needs };
    if !host_interfaces::is_release_candidate(&inspection) {
        if let Some(error) = found.error {
            return Err(error);
        }
        if found.is_shallow {
            scan::validate(bytes)?;
        }
    }
    Ok(inspection)
}

/// Whether `bytes` need the engine with concurrency support, see [`Inspection::needs_concurrency`]. False for other
/// files.
pub fn needs_concurrency(bytes: &[u8]) -> bool {
    scan::scan(bytes).is_ok_and(|found| found.uses_async || host_interfaces::targets_wasi_03(&found.imports, &found.exports))
}

/// What a sandbox must provide to start the component.
///
/// # Errors
/// The file is not a component or exceeds a limit.
pub fn sandbox_requirements(bytes: &[u8]) -> Result<SandboxRequirements, InspectError> {
    let found = scan::scan(bytes)?;
    found.error.map_or(Ok(found.needs), Err)
}
