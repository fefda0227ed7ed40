//! How many instances of a component run. Owns its four forms and how they travel; must never know where instances run.

use serde::{Deserialize, Serialize};

use crate::quantity::Millis;

/// How many instances.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "ScaleForm", into = "ScaleForm")]
pub enum Scale {
    /// The manifest does not say: a component keeps the scale it has, and a new one gets [`AutoScale::default`].
    #[default]
    Unset,
    /// One on every node.
    PerNode,
    /// A fixed number.
    Fixed {
        /// How many; 0 stops the component.
        instances: u32,
    },
    /// The autoscaler chooses.
    Auto(AutoScale),
}

/// What the autoscaler keeps to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AutoScale {
    /// Fewest instances [0]. With 0 a component without requests is idle.
    pub min: u32,
    /// Most instances [100].
    pub max: u32,
    /// Requests at once per instance [70%].
    pub concurrency: Concurrency,
    /// How long fewer instances must do before some are stopped [60s].
    pub down_after: Millis,
}

impl AutoScale {
    /// The scale of a new upstream. Two instances survive the loss of a node. It has the default concurrency of a guest,
    /// because the component keeps its scale when it moves to Wasm.
    pub fn for_upstream() -> Self {
        Self { min: 2, concurrency: Concurrency::Requests(70), ..Self::default() }
    }
}

impl Default for AutoScale {
    /// The defaults of the manifest format.
    fn default() -> Self {
        Self { min: 0, max: 100, concurrency: Concurrency::default(), down_after: Millis(60_000) }
    }
}

/// Requests at once per instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Concurrency {
    /// This many.
    Requests(u32),
    /// This share of `maxInFlight`.
    Percent(u32),
}

impl Default for Concurrency {
    /// The default of the manifest format.
    fn default() -> Self {
        Self::Percent(70)
    }
}

impl Concurrency {
    /// As a number of requests, where an instance takes `max_in_flight`: at least 1, and no more than it takes.
    pub fn of(self, max_in_flight: u32) -> u32 {
        let requests = match self {
            Self::Requests(requests) => requests,
            Self::Percent(percent) => u32::try_from(u64::from(max_in_flight) * u64::from(percent) / 100).unwrap_or(u32::MAX),
        };
        requests.clamp(1, max_in_flight.max(1))
    }
}

/// The scale as JSON: one of these fields. `replicas: 1` is what command lines send that know no other scale; it means [`Scale::Unset`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ScaleForm {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replicas: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    per_node: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    instances: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    auto: Option<AutoScale>,
}

impl From<Scale> for ScaleForm {
    fn from(scale: Scale) -> Self {
        match scale {
            Scale::Unset => Self { replicas: Some(1), ..Self::default() },
            Scale::PerNode => Self { per_node: Some(true), ..Self::default() },
            // `replicas: 1` already stands for an omitted scale, and is part of the identity of revisions.
            Scale::Fixed { instances: 1 } => Self { instances: Some(1), ..Self::default() },
            Scale::Fixed { instances } => Self { replicas: Some(instances), ..Self::default() },
            Scale::Auto(auto) => Self { auto: Some(auto), ..Self::default() },
        }
    }
}

impl TryFrom<ScaleForm> for Scale {
    type Error = &'static str;

    fn try_from(form: ScaleForm) -> Result<Self, Self::Error> {
        match form {
            ScaleForm { replicas: None | Some(1), per_node: None, instances: None, auto: None } => Ok(Self::Unset),
            ScaleForm { replicas: Some(instances), per_node: None, instances: None, auto: None }
            | ScaleForm { replicas: None, per_node: None, instances: Some(instances), auto: None } => Ok(Self::Fixed { instances }),
            ScaleForm { replicas: None, per_node: Some(true), instances: None, auto: None } => Ok(Self::PerNode),
            ScaleForm { replicas: None, per_node: None, instances: None, auto: Some(auto) } => Ok(Self::Auto(auto)),
            _ => Err("`scale` must have exactly one of `instances`, `auto` and `perNode: true`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scale_json_round_trips() {
        let auto = AutoScale { min: 1, max: 6, concurrency: Concurrency::Percent(70), down_after: Millis(60_000) };
        for (scale, json) in [
            (Scale::Unset, r#"{"replicas":1}"#),
            (Scale::PerNode, r#"{"perNode":true}"#),
            (Scale::Fixed { instances: 1 }, r#"{"instances":1}"#),
            (Scale::Fixed { instances: 3 }, r#"{"replicas":3}"#),
            (Scale::Auto(auto), r#"{"auto":{"min":1,"max":6,"concurrency":{"percent":70},"downAfter":60000}}"#),
        ] {
            assert_eq!(serde_json::to_string(&scale).expect("it has string keys"), json);
            assert_eq!(serde_json::from_str::<Scale>(json).expect("it is read"), scale);
        }
        assert!(serde_json::from_str::<Scale>(r#"{"instances":3,"perNode":true}"#).is_err());
    }

    #[test]
    fn concurrency_percent_is_relative_to_max_in_flight() {
        for (target, max_in_flight, expected) in [
            (Concurrency::Percent(70), 100, 70),
            (Concurrency::Percent(70), 1, 1),
            (Concurrency::Requests(5), 100, 5),
            (Concurrency::Requests(500), 100, 100),
            (Concurrency::Requests(0), 100, 1),
        ] {
            assert_eq!(target.of(max_in_flight), expected, "{target:?} of {max_in_flight}");
        }
    }
}
