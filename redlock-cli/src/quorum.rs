//! Quorum arithmetic over per-node reports (R3).

/// Returns how many of `nodes` make a quorum.
pub(crate) const fn majority(nodes: usize) -> usize {
    nodes / 2 + 1
}

/// Returns whether `failed` of `nodes` leave too few for a quorum.
pub(crate) const fn is_blocked(failed: usize, nodes: usize) -> bool {
    failed > 0 && nodes.saturating_sub(failed) < majority(nodes)
}
