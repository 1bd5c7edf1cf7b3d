//! Metrics for the layouts that quorums must still include (*active* layouts), for migration progress, and for the
//! layout changes that are not applied yet (*staged* changes).

use super::gauges::Gauges;
use crate::layout::{LayoutReport, StagedReport};

pub(super) fn register(gauges: &mut Gauges<'_>, layout: &LayoutReport) {
    let help = "Number of active layouts; 1 unless data is being migrated";
    gauges.gauge("layouts_active", help, layout.active.len() as u64);
    let help = "Replicas of row and block partitions in the current layout";
    gauges.gauge("layout_shares", help, layout.shares as u64);
    let help = "Replicas of row and block partitions that are synced in the current layout";
    gauges.gauge("layout_shares_synced", help, layout.shares_synced as u64);
    let help = "Layout changes that are staged on this node and not yet applied";
    gauges.gauge("layout_staged_changes", help, count_changes(&layout.staged));
}

fn count_changes(staged: &StagedReport) -> u64 {
    let StagedReport { nodes, replication_factor, zone_redundancy, offline, shares } = staged;
    let settings = [
        replication_factor.is_some(),
        zone_redundancy.is_some(),
        offline.is_some(),
        shares.erasure_code.is_some(),
        shares.allow_zone_loss,
    ];
    (nodes.len() + shares.witnesses.len() + settings.into_iter().filter(|is_staged| *is_staged).count()) as u64
}
