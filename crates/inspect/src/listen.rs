//! Which components can have `listen`. See docs/design/listening.md.

use model::{Code, id::Name, problem::Problem};

use crate::{
    inspection::{Export, Handler, Import, Inspection},
    interface::{Interface, Version},
};

/// A handler of WASI 0.3 that has an export of this name takes connections as calls, and needs no port.
pub const STREAMS_MARKER: &str = "shoal-streams";

/// Whether the component is a command of WASI 0.2 that can open TCP sockets.
pub fn can_listen(inspection: &Inspection) -> bool {
    is_command(inspection) && inspection.imports.iter().filter_map(Import::interface).any(|one| is(&one, "wasi:sockets", "tcp"))
}

/// Why the component cannot serve on the port of its `listen`.
pub(crate) fn problem(inspection: &Inspection, name: &Name) -> Option<Problem> {
    let (reason, help) = match () {
        () if inspection.exports.iter().any(|export| export.name == STREAMS_MARKER) => return None,
        () if inspection.handler == Handler::Http03 && inspection.exports_run() => {
            ("it has an older version of Shoal's runtime", "build it again with `shoal componentize` of this version")
        }
        () if can_listen(inspection) => return None,
        () if matches!(inspection.handler, Handler::Http02 | Handler::Http03) => {
            ("it exports an HTTP handler instead", "remove `listen`: the gateway calls the handler")
        }
        () if is_command(inspection) => ("it imports no `wasi:sockets/tcp`", "start a server in `main`, or use `kind: Job`"),
        () => ("it exports no `wasi:cli/run` of WASI 0.2", "build a program (in Rust `fn main`, for the target wasm32-wasip2)"),
    };
    let problem = Problem::new(Code::E0205, format!("component `{name}` cannot use `listen`: {reason}"));
    Some(problem.at(format!("spec.components.{name}.listen")).help(help))
}

fn is_command(inspection: &Inspection) -> bool {
    inspection.exports.iter().filter_map(Export::interface).any(|one| is(&one, "wasi:cli", "run"))
}

fn is(interface: &Interface<'_>, package: &str, name: &str) -> bool {
    (interface.package, interface.name) == (package, name)
        && interface.version.as_ref().is_some_and(|own| own.is_compatible_with(&Version::release(0, 2, 0)))
}
