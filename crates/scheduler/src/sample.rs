//! A sample of the nodes of a large cluster. The best of a hundred is nearly as good as the best of all, and rebalancing does the rest.

use model::id::NodeId;

/// Every one of `nodes` once, beginning at a place that `seed` chooses. Neighbors are far apart, because nodes join zone by zone.
pub(crate) fn scattered(nodes: &[NodeId], seed: u64) -> impl Iterator<Item = NodeId> {
    let count = nodes.len().max(1);
    // With the golden ratio every prefix is spread evenly.
    let stride = (count * 618 / 1_000..).find(|stride| greatest_common_divisor(*stride, count) == 1).unwrap_or(1);
    let first = (seed % count as u64) as usize;
    (0..nodes.len()).map(move |step| nodes[(first + step * stride) % count])
}

fn greatest_common_divisor(one: usize, other: usize) -> usize {
    if other == 0 { one } else { greatest_common_divisor(other, one % other) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn visits_every_node_once_and_every_zone_early() {
        for count in [0, 1, 2, 201, 1_000, 5_000] {
            let nodes: Vec<NodeId> = (0..count).map(NodeId).collect();
            let mut order: Vec<NodeId> = scattered(&nodes, 7 * count + 3).collect();
            let zones: std::collections::BTreeSet<u64> = order.iter().take(100).map(|node| node.0 * 20 / count).collect();
            assert_eq!(zones.len() as u64, count.min(20), "of {count} nodes");
            order.sort();
            assert_eq!(order, nodes);
        }
    }
}
