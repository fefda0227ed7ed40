//! `hashBy`: weighted rendezvous hashing. Every gateway finds the same order of nodes for a value, and a node the same order of its
//! instances; when one joins or leaves, only its own share of the values moves. Pure.

/// How much the value `hash` prefers the node or instance `id` with `weight`; the highest wins.
pub(crate) fn score(hash: u64, id: u64, weight: u64) -> f64 {
    // The finalizer of SplitMix64.
    let mut mixed = hash ^ id.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    let uniform = (((mixed ^ (mixed >> 31)) >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
    weight as f64 / -uniform.ln()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_follow_the_weights_and_only_the_share_of_a_lost_node_moves() {
        let best = |hash: u64, nodes: &[(u64, u64)]| {
            nodes.iter().max_by(|one, other| score(hash, one.0, one.1).total_cmp(&score(hash, other.0, other.1))).expect("a node").0
        };
        let nodes = [(0, 100), (1, 100), (2, 200)];
        let mut counts = [0_u32; 3];
        for hash in 0..8_000 {
            let chosen = best(hash, &nodes);
            counts[chosen as usize] += 1;
            assert!(chosen == 0 || best(hash, &nodes[1..]) == chosen);
        }
        assert!(counts.iter().zip([2_000, 2_000, 4_000]).all(|(count, share)| count.abs_diff(share) < 200), "{counts:?}");
    }
}
