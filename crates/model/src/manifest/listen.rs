//! The rules of a component with `listen`.

use super::{field_path::component_path, finding::Check};
use crate::{Code, app::Component, listen::PORT_VARIABLE, problem::Problem, reuse::ReuseMode};

impl Check {
    pub(super) fn listen(&mut self, name: &str, component: &Component) {
        let Some(listen) = component.listen.as_ref().filter(|_| component.upstream.is_none()) else { return };
        let port = listen.port.to_string();
        self.outside(component_path(name, "listen.port"), port.clone(), listen.port > 0, format!("1 to {}", u16::MAX));
        let conflicts = [
            (
                component.reuse.as_ref().is_none_or(|reuse| reuse.mode != Some(ReuseMode::Concurrent)),
                "reuse.mode",
                "remove it; for one request at a time, write   reuse: {maxConcurrent: 1}",
            ),
            (
                component.env.get(PORT_VARIABLE).is_some_and(|value| *value != port),
                "env.PORT",
                "remove it: the node sets `PORT` to `listen.port`",
            ),
            (component.secrets.contains_key(PORT_VARIABLE), "secrets.PORT", "remove it: the node sets `PORT` to `listen.port`"),
            (component.spin.is_some(), "spin", "remove `listen`: a component of Spin exports its handler"),
        ];
        for (_, field, help) in conflicts.into_iter().filter(|(applies, ..)| *applies) {
            let problem = Problem::new(Code::E0106, format!("`{field}` of component `{name}` conflicts with `listen`"));
            self.add(problem.help(help), component_path(name, field));
        }
    }
}
