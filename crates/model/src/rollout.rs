//! `rollout`: the stages in which a new revision takes over. Must never judge a release: [`crate::gate`] does.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::{
    kinds::shape::{RetiredWord, Shape, record, record_of},
    limits::GATE_REQUESTS_MAX,
    quantity::{Millis, Percent},
};

record! {
    /// How a new revision takes over. If omitted, it is tried on real requests, watched after the switch, and rolled back if it fails them.
    pub ROLLOUT "Rollout" as RolloutSpec {
        /// `rolling` switches all traffic at once, `canary` in `steps`, and `blueGreen` after `shoal rollout promote`. With `steps` the default is `canary`.
        "strategy": Shape::Word(&["rolling", "canary", "blueGreen"]); default("rolling") retired_word(RECREATE) => strategy: Strategy,
        /// The steps of a canary. If omitted, 10 and 50 percent, for a minute each.
        "steps": Shape::List(&Shape::Record(&STEP)) => optional steps: Vec<Step>,
        /// How long the old revision stays ready after the switch, to take the traffic back.
        "watch": Shape::Duration; default("60s") => watch: Millis,
        /// The failure thresholds for the new revision.
        "gate": record_of!(GATE); default("{}") => gate: Gate,
        /// With `false` a failed gate only pauses the steps and records an event, and no request is sent to the old revision in place of the new one. With a `volume`, the default is `false`.
        "autoRollback": Shape::Boolean; default("true") => auto_rollback: bool,
        /// Instances above the desired number during a rollout, at least 1.
        "maxSurge": Shape::CountOrPercent; default("25%") retired("remove it: on a full node a new instance takes over the memory of an old one, so a rollout needs no extra capacity")
            misleading("a new revision starts all its instances at once, beside the old ones"),
        /// Instances that may be unavailable during a rollout.
        "maxUnavailable": Shape::CountOrPercent; default("0") retired("remove it: the old instances serve until the new ones are ready, and a rollout needs no extra capacity"),
        /// How long an instance must be healthy before it counts as ready.
        "healthyAfter": Shape::Duration; default("1s") retired("remove it: a new revision is judged by real requests; `rollout.gate` and `rollout.watch` set how strictly and how long")
            misleading("an instance counts as soon as it is ready"),
        /// How long without progress until the rollout has failed; compiling, holding and pausing do not count.
        "deadline": Shape::Duration; default("5m") retired("remove it; limit the wait with   shoal apply --timeout 5m   and give up with   shoal rollout abort")
            misleading("a rollout that makes no progress keeps waiting, and does not fail"),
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

const RECREATE: RetiredWord = RetiredWord {
    word: "recreate",
    instead: "write   strategy: rolling   which needs no extra capacity: on a full node a new instance takes over the memory of an old one",
};

const CANARY_STEPS: [Step; 2] = [Step { weight: 10, hold: Some(Millis(60_000)) }, Step { weight: 50, hold: Some(Millis(60_000)) }];

impl RolloutSpec {
    /// What a manifest without `rollout` means.
    pub fn usual() -> &'static Self {
        static USUAL: LazyLock<RolloutSpec> = LazyLock::new(RolloutSpec::default);
        &USUAL
    }

    /// Whether it is left out of the canonical form, which earlier versions then read.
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
