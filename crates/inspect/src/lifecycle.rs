//! Which components a node can start and keep running without a client. See docs/design/lifecycle.md.

use model::{
    Code,
    app::{Component, ReuseMode},
    id::Name,
    problem::Problem,
};

use crate::inspection::{Handler, Inspection};

/// A component that has an export of this name answers wake requests.
pub const MARKER: &str = "shoal-lifecycle";

/// Why `reuse.keepRunning` would not work for this component.
pub(crate) fn problem(inspection: &Inspection, component: &Component, name: &Name) -> Option<Problem> {
    let reuse = component.reuse.as_ref().filter(|reuse| reuse.keeps_running())?;
    let (reason, help) = if !inspection.exports.iter().any(|export| export.name == MARKER) {
        ("its build does not support it", "build it with the current `shoal componentize`, or use `triggers.cron`")
    } else if inspection.handler == Handler::Http03 && reuse.mode == Some(ReuseMode::Serial) {
        ("its timers would block requests in the mode `serial`", "set `reuse.mode` to `concurrent`")
    } else {
        return None;
    };
    let message = format!("component `{name}` cannot use `reuse.keepRunning`: {reason}");
    Some(Problem::new(Code::E0210, message).at(format!("spec.components.{name}.reuse.keepRunning")).help(help))
}
