//! Errors for files that are not components, with help. Does not know what the host offers.

use model::{
    Code,
    app::{part_title, source_path},
    id::Name,
    problem::Problem,
};

use crate::limits;

/// Why a file cannot be read as a component.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InspectError {
    /// Another file format.
    #[error("is not WebAssembly: {0}")]
    NotWasm(NotWasm),
    /// The file ends inside a section.
    #[error("is truncated: it ends inside the section at byte {offset}")]
    Truncated {
        /// Where the file ended.
        offset: u64,
    },
    /// The file violates the WebAssembly format.
    #[error("is not valid WebAssembly: {message} (at byte {offset})")]
    Invalid {
        /// The validator's message.
        message: String,
        /// Where the validator stopped.
        offset: u64,
    },
    /// The file uses a feature that the engine does not run.
    #[error("uses the WebAssembly feature `{feature}`, which Shoal does not support (at byte {offset})")]
    Unsupported {
        /// The name that `wasm-tools` uses for it.
        feature: String,
        /// Its first use.
        offset: u64,
    },
    /// A core module instead of a component.
    #[error("is a core module, not a component")]
    CoreModule(CoreModule),
    /// The file exceeds [`limits::COMPONENT_BYTES_MAX`].
    #[error("has {size} bytes, and a component may have at most {}", limits::COMPONENT_BYTES_MAX)]
    TooLarge {
        /// Bytes of the file.
        size: u64,
    },
    /// More items than the limit allows.
    #[error("has more than {max} {what}")]
    TooMany {
        /// The counted item.
        what: &'static str,
        /// The limit, see [`limits`].
        max: usize,
    },
    /// It begins like a site.
    #[error("is a damaged site: {0}")]
    DamagedSite(site::SiteError),
}

/// The detected format of a file that is not WebAssembly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotWasm {
    /// No bytes.
    #[error("it is empty")]
    Empty,
    /// The text format.
    #[error("it is the text format, which must be parsed first")]
    Text,
    /// Native code.
    #[error("it is an ELF file; code compiled elsewhere is never accepted, only the component itself")]
    Compiled,
    /// gzip, zstd or zip.
    #[error("it is an archive or compressed")]
    Archive,
    /// Anything else.
    #[error("it does not begin with the four bytes `\\0asm`")]
    Other,
}

impl NotWasm {
    pub(crate) fn detect(bytes: &[u8]) -> Self {
        let text = bytes.trim_ascii_start();
        let begins = |signs: &[&[u8]]| signs.iter().any(|sign| bytes.starts_with(sign));
        if bytes.is_empty() {
            Self::Empty
        } else if text.starts_with(b"(component") || text.starts_with(b"(module") || text.starts_with(b";;") {
            Self::Text
        } else if begins(&[b"\x7fELF"]) {
            Self::Compiled
        } else if begins(&[b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"PK\x03\x04"]) {
            Self::Archive
        } else {
            Self::Other
        }
    }
}

/// The kind of core module; it decides how the module can be converted to a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CoreModule {
    /// Imports `wasi_snapshot_preview1` and exports `_start`: runs once.
    Preview1Command,
    /// Imports `wasi_snapshot_preview1` and is called several times.
    Preview1Reactor,
    /// Imports no WASI interface.
    Plain,
}

impl CoreModule {
    fn help(self) -> String {
        let adapt = |adapter: &str| format!("wasm-tools component new x.wasm --adapt wasi_snapshot_preview1.{adapter}.wasm -o y.wasm");
        match self {
            Self::Preview1Command => {
                format!("build for the target wasm32-wasip2 instead of wasm32-wasip1, or wrap it: `{}`", adapt("command"))
            }
            Self::Preview1Reactor => {
                format!("build for the target wasm32-wasip2 instead of wasm32-wasip1, or wrap it: `{}`", adapt("reactor"))
            }
            Self::Plain => "build for the target wasm32-wasip2, or wrap it: `wasm-tools component new x.wasm -o y.wasm`".to_owned(),
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Preview1Command => "a program for WASI preview 1",
            Self::Preview1Reactor => "a library for WASI preview 1",
            Self::Plain => "a core module without WASI",
        }
    }
}

impl InspectError {
    pub(crate) fn unsupported(feature: &str, offset: u64) -> Self {
        Self::Unsupported { feature: feature.to_lowercase().replace('_', "-"), offset }
    }

    /// The error as a problem of the source of `component`.
    pub fn problem(&self, component: &Name) -> Problem {
        self.problem_of_part(component, None)
    }

    /// The same for its dependency `key`, if there is a key.
    pub fn problem_of_part(&self, component: &Name, key: Option<&str>) -> Problem {
        let problem = |code, label: &str, help: String| {
            let message = format!("the source of {} {self}", part_title(component, key));
            Problem::new(code, message).at(source_path(component, key)).label(label).help(help)
        };
        match self {
            Self::NotWasm(NotWasm::Text) => {
                problem(Code::E0201, "the text format", "parse it first: `wasm-tools parse x.wat -o x.wasm`".to_owned())
            }
            Self::NotWasm(_) => problem(Code::E0201, "not WebAssembly", "name the `.wasm` file your build produces".to_owned()),
            Self::Truncated { .. } => problem(Code::E0201, "truncated", "build or copy it again".to_owned()),
            Self::Invalid { .. } => {
                problem(Code::E0201, "not valid", "build it again; `wasm-tools validate x.wasm` shows the details".to_owned())
            }
            Self::Unsupported { feature, .. } => problem(Code::E0201, "unsupported feature", format!("build it without `{feature}`")),
            Self::CoreModule(kind) => problem(Code::E0202, kind.label(), kind.help()),
            Self::TooLarge { .. } => {
                problem(Code::E0208, "too large", "strip debug information: `wasm-tools strip x.wasm -o y.wasm`".to_owned())
            }
            Self::DamagedSite(_) => {
                problem(Code::E0213, "damaged", "name its directory as `source`, so that it is packed again".to_owned())
            }
            Self::TooMany { .. } => problem(Code::E0201, "exceeds the limits", "split it into several components".to_owned()),
        }
    }
}

pub(crate) fn check_limit(what: &'static str, count: usize, max: usize) -> Result<(), InspectError> {
    if count > max { Err(InspectError::TooMany { what, max }) } else { Ok(()) }
}
