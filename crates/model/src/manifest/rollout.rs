//! Whether `rollout` can be right.

use super::finding::Check;
use crate::{
    Code,
    limits::{GATE_REQUESTS_MAX, STEPS_MAX, WATCH_MAX},
    problem::Problem,
    rollout::{RolloutSpec, Strategy},
};

impl Check {
    pub(super) fn rollout(&mut self, rollout: &RolloutSpec) {
        let path = |field: &str| format!("spec.rollout.{field}");
        let RolloutSpec { strategy, steps, watch, gate, .. } = rollout;
        self.outside(path("watch"), watch.to_string(), *watch <= WATCH_MAX, format!("0s to {WATCH_MAX}"));
        self.outside(path("gate.errors"), gate.errors.into(), gate.errors.0 <= 100, "0% to 100%".to_owned());
        self.outside(path("gate.factor"), gate.factor.to_string(), gate.factor >= 1, "1 or more".to_owned());
        let requests = 1..=GATE_REQUESTS_MAX;
        self.outside(
            path("gate.requests"),
            gate.requests.to_string(),
            requests.contains(&gate.requests),
            format!("1 to {GATE_REQUESTS_MAX}"),
        );
        if !steps.is_empty() && *strategy != Strategy::Canary {
            let problem = Problem::new(Code::E0106, "`spec.rollout` has `steps`, which only a canary follows");
            self.add(problem.help("write   strategy: canary   or remove `steps`"), path("strategy"));
        }
        if steps.len() > STEPS_MAX {
            let problem = Problem::new(Code::E0106, format!("`spec.rollout` has {} steps, and the limit is {STEPS_MAX}", steps.len()));
            self.add(problem.help("write fewer steps with longer holds"), path("steps"));
        }
        let mut before = 0;
        for (index, step) in steps.iter().enumerate() {
            let (path, weight) = (path(&format!("steps[{index}].weight")), step.weight);
            self.outside(path.clone(), weight.to_string(), weight <= 100, "0 to 100".to_owned());
            if weight < before {
                let problem =
                    Problem::new(Code::E0106, format!("step {} of `spec.rollout` falls from {before} to {weight} percent", index + 1));
                self.add(
                    problem
                        .label("lower than the step before")
                        .help(format!("write {before} or more; each weight is the total percentage, not an increment")),
                    path,
                );
            }
            before = before.max(weight);
        }
    }
}
