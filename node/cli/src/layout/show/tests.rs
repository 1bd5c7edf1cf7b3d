//! Tests of the formatted history and of the capacity warnings.

use trellis_config::Redundancy;
use trellis_spec::layout::assign::ZoneRedundancy;

use super::*;

/// A layout with no older one active, and one node that has synced `shares_synced` of its 6 row and block partitions.
fn layout(shares_synced: usize, is_connected: bool) -> LayoutReport {
    let role = RoleReport {
        id: "0123456789abcdef0123".to_owned(),
        zone: "attic".to_owned(),
        role: Role::Storage { capacity_bytes: 1 << 40 },
        tags: Vec::new(),
        partitions: 3,
        shares_synced,
        shares: 6,
        is_connected,
    };
    LayoutReport {
        coding: Default::default(),
        version: 2,
        hash: String::new(),
        epoch: 0,
        state: LayoutState::Settled,
        active: vec![2],
        replication_factor: 1,
        desired_replication_factor: 1,
        tolerance: Default::default(),
        zone_redundancy: Redundancy(ZoneRedundancy::Maximum),
        partitions: 3,
        partition_bytes: 1 << 30,
        usable_bytes: 3 << 30,
        placement: Placement::Proven,
        shares_synced,
        shares: 6,
        roles: vec![role],
        nodes: Vec::new(),
        staged: StagedReport::default(),
        moving: Vec::new(),
    }
}

#[test]
fn history_reports_no_migration_only_if_all_nodes_have_synced() {
    let text = |synced, is_connected| history(&History::default(), &layout(synced, is_connected), "");
    assert!(text(6, true).ends_with("No migration is in progress."));
    assert!(text(6, false).ends_with("No migration is in progress."), "the node is offline, but in sync");
    let waiting = text(2, false);
    assert!(!waiting.contains("No migration"), "{waiting}");
    let expected = "Waiting for 0123456789abcdef, which is unreachable and still has to sync 2 partitions. Keep removed \
        nodes running.";
    assert!(waiting.contains(expected), "{waiting}");
}

#[test]
fn preview_reports_undersized_nodes_and_uncounted_partitions() {
    let counted = CapacityCheck { too_small: Vec::new(), lacking_bytes_now: 0, uncounted: 0, is_known: true };
    assert_eq!(capacity_warnings(&counted), "");
    let id = format!("{}-{}", "ab".repeat(32), "cd".repeat(16));
    let shortfall = CapacityShortfall { id: id.parse().unwrap(), lacking_bytes: 3 << 29 };
    let estimated = capacity_warnings(&CapacityCheck { too_small: vec![shortfall], uncounted: 7, ..counted.clone() });
    for expected in ["TOO SMALL", "abababababababab by 1.5 GiB", "NOT COUNTED YET: 4 partitions"] {
        assert!(estimated.contains(expected), "no {expected:?} in: {estimated}");
    }
    let unknown = capacity_warnings(&CapacityCheck { uncounted: 7, is_known: false, ..counted });
    assert!(unknown.contains("is not known"), "{unknown}");
}
