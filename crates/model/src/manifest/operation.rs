//! The rules for `health` and `placement` of a component.

use super::{
    field_path::{component_path, join},
    finding::{Check, clip},
};
use crate::{
    Code,
    app::Component,
    health::HttpCheck,
    limits::{COUNT_MAX, HEALTH_INTERVAL_MIN, IDLE_TIMEOUT_MAX, NODE_SELECTOR_MAX, PATH_BYTES_MAX, TIMEOUT_MAX},
    problem::Problem,
    quantity::Millis,
    selector::is_label_key,
};

/// Whether the host can send a request to `path`.
pub(super) fn is_request_target(path: &str) -> bool {
    path.starts_with('/') && path.len() <= PATH_BYTES_MAX && path.bytes().all(|byte| byte.is_ascii_graphic() && !b"<>`#".contains(&byte))
}

impl Check {
    pub(super) fn health(&mut self, name: &str, component: &Component) {
        let Some(HttpCheck { path, interval, timeout, unhealthy_after }) = component.health.as_ref().map(|health| &health.http) else {
            return;
        };
        let at = component_path(name, "health.http");
        if !is_request_target(path) {
            let message = format!("`{}` is not a path for the health check of component `{name}`", clip(path));
            let help = "write a path like /health, in visible ASCII; anything else as %XX";
            self.add(Problem::new(Code::E0106, message).label("invalid").help(help), join(&at, "path"));
        }
        let intervals = HEALTH_INTERVAL_MIN..=IDLE_TIMEOUT_MAX;
        let range = format!("{HEALTH_INTERVAL_MIN} to {IDLE_TIMEOUT_MAX}");
        self.outside(join(&at, "interval"), interval.to_string(), intervals.contains(interval), range);
        let timeouts = Millis(1)..=TIMEOUT_MAX;
        self.outside(join(&at, "timeout"), timeout.to_string(), timeouts.contains(timeout), format!("1ms to {TIMEOUT_MAX}"));
        let counts = 1..=COUNT_MAX;
        self.outside(
            join(&at, "unhealthyAfter"),
            unhealthy_after.to_string(),
            counts.contains(unhealthy_after),
            format!("1 to {COUNT_MAX}"),
        );
    }

    pub(super) fn placement(&mut self, name: &str, component: &Component) {
        let labels = &component.placement.node_selector;
        let at = component_path(name, "placement.nodeSelector");
        if labels.len() > NODE_SELECTOR_MAX {
            let message =
                format!("`placement.nodeSelector` of component `{name}` has {} labels, and at most {NODE_SELECTOR_MAX} fit", labels.len());
            self.add(Problem::new(Code::E0106, message).help("give the nodes one label that stands for the others"), at.clone());
        }
        for key in labels.keys().filter(|key| !is_label_key(key)) {
            let problem = Problem::new(Code::E0106, format!("`{}` is not a label key", clip(key)));
            self.add_key(problem.help("use letters, digits, `-`, `_`, `.` and `/`"), join(&at, key));
        }
    }
}
