//! `placement`: constraints on the nodes that run a component. Must never know the nodes of a cluster.

use std::{collections::BTreeMap, fmt, sync::LazyLock};

use serde::{Deserialize, Serialize};

use crate::{
    kinds::shape::{Shape, record},
    limits::PRIORITY_MAX,
    links::LinkTarget,
    selector::is_label_key,
};

record! {
    /// Where instances may run.
    #[derive(Default)]
    pub PLACEMENT "Placement" as Constraints {
        /// Labels that a node must have, each with this value. `zone`, `region` and `node` (its name) are labels of every node.
        "nodeSelector": Shape::Map(&Shape::Raw) => optional node_selector: BTreeMap<String, String>,
        /// Whether running instances may move to other nodes, to spread them or to give a new node its share [true; false with `reuse.keepRunning`].
        "rebalance": Shape::Boolean => optional rebalance: Option<bool>,
        /// The topology levels to spread instances over, in order of priority, as far as capacity allows. `[]` packs instances onto the fullest nodes.
        "spread": Shape::List(&Shape::Word(&["node", "zone", "region"])); default("[node, zone]") omit_default() => optional spread: Option<Vec<Domain>>,
        /// Which regions have instances: those with requests (`load`), `all`, or `any` with capacity. If omitted, an autoscaled component follows the load unless it has links to data, egress, `hashBy`, `spread` or `rebalance: false`; other components stay in their region.
        "regions": Shape::Word(&["load", "all", "any"]) => optional regions: Option<Regions>,
        /// Components whose nodes new instances prefer, after `spread`: `COMPONENT`, or `APP/COMPONENT` in the same namespace.
        "affinity": Shape::List(&Shape::Neighbor) => optional affinity: Vec<LinkTarget>,
        /// Components that never share a node with this one. Its own name allows one instance per node.
        "antiAffinity": Shape::List(&Shape::Neighbor) => optional anti_affinity: Vec<LinkTarget>,
        /// Taints that the component tolerates. Nodes get taints with `--taint KEY=VALUE`.
        "tolerations": Shape::List(&Shape::Record(&TOLERATION)) => optional tolerations: Vec<Toleration>,
        /// The scheduling priority when capacity is short. A pending instance preempts autoscaled instances of a lower priority in its namespace.
        "priority": Shape::Integer { min: 0, max: PRIORITY_MAX as u64 }; default("0") => optional priority: u32,
    }
}

/// A taint is the label of a node with this prefix before its key.
pub const TAINT_PREFIX: &str = "taint.shoal.dev/";

/// What instances are spread over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Domain {
    /// Machines.
    Node,
    /// `--zone` of the nodes.
    Zone,
    /// `--region` of the nodes.
    Region,
}

/// Which regions have instances of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Regions {
    /// Those in which its requests enter.
    Load,
    /// Every one, also without requests.
    All,
    /// Regions do not count.
    Any,
}

/// A region in a sentence. Nodes without `--region` form one too.
#[derive(Debug, Clone, Copy)]
pub struct RegionName<'a>(pub &'a str);

impl RegionName<'_> {
    /// How the region without a name is written.
    pub const NONE: &'static str = "(none)";

    /// How a node is started in it.
    pub fn flag(self) -> String {
        if self.0.is_empty() { "without --region".to_owned() } else { format!("with   --region {}", self.0) }
    }
}

impl fmt::Display for RegionName<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if self.0.is_empty() { Self::NONE } else { self.0 })
    }
}

/// A mark on a node that keeps away all components that do not tolerate it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Taint<'a> {
    /// Without [`TAINT_PREFIX`].
    pub key: &'a str,
    /// May be empty.
    pub value: &'a str,
}

impl<'a> Taint<'a> {
    /// Reads `KEY=VALUE` or `KEY`.
    ///
    /// # Errors
    /// What to write instead.
    pub fn parse(text: &'a str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        if text.contains(':') {
            return Err(format!("`{text}` specifies an effect after `:`, but all taints have the same effect: write KEY=VALUE or KEY"));
        }
        if !is_label_key(key) {
            return Err(format!("`{text}` is not KEY=VALUE or KEY, where a key has letters, digits, `-`, `_`, `.` and `/`"));
        }
        Ok(Self { key, value })
    }

    /// The taints among the `labels` of a node.
    pub fn among(labels: &'a BTreeMap<String, String>) -> impl Iterator<Item = Self> {
        labels.iter().filter_map(|(key, value)| Some(Self { key: key.strip_prefix(TAINT_PREFIX)?, value }))
    }

    /// The label that stands for it.
    pub fn label(self) -> (String, String) {
        (format!("{TAINT_PREFIX}{}", self.key), self.value.to_owned())
    }
}

impl fmt::Display for Taint<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.value.is_empty() { write!(out, "{}", self.key) } else { write!(out, "{}={}", self.key, self.value) }
    }
}

impl Constraints {
    /// Those of a component that sets none.
    pub fn none() -> &'static Self {
        static NONE: LazyLock<Constraints> = LazyLock::new(Constraints::default);
        &NONE
    }

    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        self == Self::none()
    }

    /// `spread` with its default.
    pub fn domains(&self) -> &[Domain] {
        self.spread.as_deref().unwrap_or(&[Domain::Node, Domain::Zone])
    }

    /// Whether instances go to the fullest nodes.
    pub fn packs(&self) -> bool {
        self.domains().is_empty()
    }

    /// Whether `taint` does not keep the component away.
    pub fn tolerates(&self, taint: Taint<'_>) -> bool {
        self.tolerations.iter().any(|one| one.key == taint.key && one.value.as_ref().is_none_or(|value| value == taint.value))
    }
}

impl fmt::Display for Constraints {
    /// `disk=ssd, zone=a`
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (key, value)) in self.node_selector.iter().enumerate() {
            let comma = if number > 0 { ", " } else { "" };
            write!(out, "{comma}{key}={value}")?;
        }
        Ok(())
    }
}

record! {
    /// A taint that a component tolerates.
    pub TOLERATION "Toleration" as Toleration {
        /// The taint's key.
        "key": Shape::Text; required() => key: String,
        /// The taint's value. If omitted, any value matches.
        "value": Shape::Raw => optional value: Option<String>,
    }
}
