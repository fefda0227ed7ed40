//! `placement`: constraints on the nodes that run a component. Must never know the nodes of a cluster.

use std::{collections::BTreeMap, fmt};

use crate::kinds::shape::{Shape, record};

record! {
    /// Where instances may run.
    #[derive(Default)]
    pub PLACEMENT "Placement" as Constraints {
        /// Labels that a node must have, each with this value. `zone`, `region` and `node` (its name) are labels of every node.
        "nodeSelector": Shape::Map(&Shape::Raw) => optional node_selector: BTreeMap<String, String>,
        /// Whether running instances may move to other nodes, to spread them or to give a new node its share [true].
        "rebalance": Shape::Boolean => optional rebalance: Option<bool>,
        /// What instances are spread over, first to last, as far as there is room.
        "spread": Shape::List(&Shape::Word(&["node", "zone", "region"])); default("[node, zone]") later("remove it: instances are spread over nodes, then zones; `nodeSelector` keeps them in one zone or region"),
        /// Apps or components to be near to.
        "affinity": Shape::List(&Shape::Text); later("remove it, and give both components the same `nodeSelector`; nodes get labels with `--label KEY=VALUE`"),
        /// Apps or components to be away from.
        "antiAffinity": Shape::List(&Shape::Text); later("remove it, and give the components a `nodeSelector` for different nodes; the instances of one component are spread already"),
        /// Taints that do not keep it away.
        "tolerations": Shape::List(&Shape::Record(&TOLERATION)); later("remove it: nodes have no taints; to set nodes aside, label all nodes with `--label KEY=VALUE` and give every component a `nodeSelector`"),
        /// Who goes first when room is short; higher first.
        "priority": Shape::Integer { min: 0, max: 1_000 }; default("0") later("remove it; `scale.min` keeps memory booked for a component, and `quota` of a Namespace limits the others"),
    }
}

impl Constraints {
    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        self.node_selector.is_empty() && self.rebalance.is_none()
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
    /// A taint that does not keep a component away.
    pub TOLERATION "Toleration" {
        /// The taint's key.
        "key": Shape::Text; required(),
        /// Its value; left out, any.
        "value": Shape::Raw,
    }
}
