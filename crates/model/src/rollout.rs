//! `rollout`: the stages in which a new revision takes over. Must never judge a release: [`crate::gate`] does.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::{
    kinds::shape::{Shape, record, record_of},
    limits::GATE_REQUESTS_MAX,
    quantity::{Millis, Percent},
};

record! {
    /// How a new revision takes over. If omitted, it is tried on real requests, watched after the switch, and rolled back if it fails them.
    pub ROLLOUT "Rollout" as RolloutSpec {
        /// `rolling` switches all traffic at once, `canary` in `steps`, and `blueGreen` after `shoal rollout promote`. With `steps` the default is `canary`.
        "strategy": Shape::Word(&["rolling", "canary", "blueGreen"]); default("rolling") => strategy: Strategy,
        /// The steps of a canary. If omitted, 10 and 50 percent, for a minute each.
        "steps": Shape::List(&Shape::Record(&STEP)) => optional steps: Vec<Step>,
        /// How long the old revision stays ready after the switch, to take the traffic back.
        "watch": Shape::Duration; default("60s") => watch: Millis,
        /// The failure thresholds for the new revision.
        "gate": record_of!(GATE); default("{}") => gate: Gate,
        /// With `false` a failed gate only pauses the steps and records an event, and no request is sent to the old revision in place of the new one. With a `volume`, the default is `false`.
        "autoRollback": Shape::Boolean; default("true") => auto_rollback: bool,
    }
}

record! {
    /// Thresholds for the traps, timeouts and 5xx responses of a new revision.
    #[derive(Copy)]
    pub GATE "Gate" as Gate {
        /// The error rate that is always tolerated.
        "errors": Shape::Percent; default("5%") => errors: Percent,
        /// The tolerated error rate as a multiple of the old revision's error rate.
        "factor": Shape::AT_LEAST_ONE; default("2") => factor: u32,
        /// The number of requests before the error rate is evaluated, up to 1000. A revision that fails every request is evaluated after three.
        "requests": Shape::Integer { min: 1, max: GATE_REQUESTS_MAX as u64 }; default("20") => requests: u32,
    }
}

record! {
    /// One step of a canary.
    #[derive(Copy)]
    pub STEP "Step" as Step {
        /// The percentage of requests sent to the new revision. With 0, it is reachable only at its preview address.
        "weight": Shape::Integer { min: 0, max: 100 }; required() => weight: u8,
        /// How long the step lasts. If omitted, it waits for `shoal rollout promote`.
        "hold": Shape::Duration => optional hold: Option<Millis>,
    }
}

/// How traffic moves to a new revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Strategy {
    /// All at once.
    Rolling,
    /// In steps.
    Canary,
    /// All at once, after a preview.
    BlueGreen,
}

/// Which requests a gateway gives to the new revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Split {
    /// One at a time for each component, and at most every second one.
    Trial,
    /// This percentage.
    Weight(u8),
    /// All: it serves, and the old revision is the standby.
    Watch,
}

const CANARY_STEPS: [Step; 2] = [Step { weight: 10, hold: Some(Millis(60_000)) }, Step { weight: 50, hold: Some(Millis(60_000)) }];

impl RolloutSpec {
    /// What a manifest without `rollout` means.
    pub fn usual() -> &'static Self {
        static USUAL: LazyLock<RolloutSpec> = LazyLock::new(RolloutSpec::default);
        &USUAL
    }

    /// Whether it is left out of the canonical form.
    pub fn is_usual(&self) -> bool {
        self == Self::usual()
    }

    /// The steps that the strategy has.
    pub fn effective_steps(&self) -> &[Step] {
        match self.strategy {
            Strategy::Rolling => &[],
            Strategy::Canary if self.steps.is_empty() => &CANARY_STEPS,
            Strategy::Canary => &self.steps,
            Strategy::BlueGreen => &[Step { weight: 0, hold: None }],
        }
    }
}
