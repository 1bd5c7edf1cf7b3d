//! The number of partitions, which is fixed when a cluster is created.

use trellis_spec::layout::Layout;
use trellis_spec::layout::assign::PARTITIONS_MAX;

/// The number of partitions if the configuration does not specify it.
pub const DEFAULT: u32 = 256;
/// The recommended minimum per storage node. A node stores whole partitions, so fewer leave more of its capacity
/// unused.
const PER_NODE: u32 = 10;

/// The number of partitions for a new cluster of this many storage nodes.
pub fn recommended(nodes: usize) -> u32 {
    minimum(nodes).clamp(DEFAULT, PARTITIONS_MAX).next_power_of_two()
}

fn minimum(nodes: usize) -> u32 {
    u32::try_from(nodes).unwrap_or(u32::MAX).saturating_mul(PER_NODE)
}

/// Parses the value of `--partitions`.
pub fn parse(text: &str) -> Result<u32, String> {
    let is_valid = |count: &u32| count.is_power_of_two() && *count <= PARTITIONS_MAX;
    let count = text.parse().ok().filter(is_valid);
    count.ok_or_else(|| format!("specify a power of two from 1 to {PARTITIONS_MAX}, such as 256 or 1024"))
}

/// A warning if the layout has too few partitions for its storage nodes.
pub fn warning(layout: &Layout) -> Option<String> {
    let nodes = layout.members.iter().filter(|member| member.role.stores() && !member.is_witness()).count();
    warning_for(layout.assignment.len(), nodes, layout.replication_factor)
}

/// A warning if there are too few partitions for this many storage nodes. Any number suffices if every node stores
/// everything.
fn warning_for(partitions: usize, nodes: usize, replicas: u8) -> Option<String> {
    (nodes > usize::from(replicas) && partitions < minimum(nodes) as usize).then(|| {
        format!(
            "too few partitions ({partitions}) for {nodes} storage nodes: data is spread unevenly, and some capacity \
             stays unused. The number is fixed when a cluster is created; {} would suit this one. See \
             docs/operate/large-clusters.md",
            recommended(nodes)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_suits_up_to_25_nodes() {
        assert_eq!([1, 25, 26, 100, 1_024].map(recommended), [256, 256, 512, 1_024, 16_384]);
        assert_eq!(warning_for(256, 25, 3), None);
        let warning = warning_for(256, 26, 3).unwrap();
        assert!(warning.contains("(256) for 26") && warning.contains("512"), "{warning}");
        assert_eq!(warning_for(1, 3, 3), None, "every node stores everything");
        assert!((1..=1_024).all(|nodes| warning_for(recommended(nodes) as usize, nodes, 3).is_none()));
    }

    #[test]
    fn only_powers_of_two_in_range_are_accepted() {
        assert_eq!(["1", "1024", "32768"].map(parse), [Ok(1), Ok(1_024), Ok(32_768)]);
        for invalid in ["0", "1000", "65536", "-1", "many", ""] {
            assert!(parse(invalid).unwrap_err().contains("power of two"), "{invalid}");
        }
    }
}
