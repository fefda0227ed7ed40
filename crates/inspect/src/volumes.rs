//! Which components can use a Volume. The language runtimes of Shoal have file systems of their own, and older versions of them refuse
//! every write outside `/tmp`. All other components call `wasi:filesystem` directly, and need no marker.

use model::{Code, app::Component, id::Name, problem::Problem};

use crate::inspection::{Handler, Inspection};

/// A language runtime that has an export of this name can write to the mounts of a Volume.
const MARKER: &str = "shoal-volumes";

/// Why the component could not write to its Volume.
pub(crate) fn problem(inspection: &Inspection, component: &Component, name: &Name) -> Option<Problem> {
    component.volume.as_ref()?;
    let language = shoal_runtime(inspection).filter(|_| !inspection.exports.iter().any(|export| export.name == MARKER))?;
    let message = format!("component `{name}` cannot use a Volume: it has an older version of Shoal's runtime for {language}");
    let problem = Problem::new(Code::E0205, message).at(format!("spec.components.{name}.volume"));
    Some(problem.help("build it again with `shoal componentize` of this version"))
}

/// The language, if `shoal componentize` has built the component. Some builds have no marker, but other tools do not export both an HTTP
/// handler and a command.
fn shoal_runtime(inspection: &Inspection) -> Option<&str> {
    let language = inspection.language.as_deref()?;
    let has_shoal_handler = matches!((language, inspection.handler), ("Python", Handler::Http02) | ("JavaScript" | "Go", Handler::Http03));
    (has_shoal_handler && inspection.exports_run()).then_some(language)
}
