//! Which components can have `listen`. See docs/design/listening.md.

use model::{Code, id::Name, problem::Problem};

use crate::{
    host_interfaces::{WASI_02, handles_http},
    inspection::{Export, Import, Inspection},
    interface::Interface,
};

/// Whether the component is a command of WASI 0.2 that can open TCP sockets.
pub fn can_listen(inspection: &Inspection) -> bool {
    is_command(inspection) && inspection.imports.iter().filter_map(Import::interface).any(|one| is(&one, "wasi:sockets", "tcp"))
}

/// Why the component cannot serve on the port of its `listen`.
pub(crate) fn problem(inspection: &Inspection, name: &Name) -> Option<Problem> {
    let (reason, help) = match () {
        () if can_listen(inspection) => return None,
        () if handles_http(inspection) => ("it exports an HTTP handler instead", "remove `listen`: the gateway calls the handler"),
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
    (interface.package, interface.name) == (package, name) && interface.version.as_ref().is_some_and(|own| own.is_compatible_with(&WASI_02))
}
