//! Metrics for active layouts, migration progress and staged changes.

use super::gauges::Gauges;
use crate::layout::{LayoutReport, StagedReport};

pub(super) fn register(gauges: &mut Gauges<'_>, layout: &LayoutReport) {
    let active = "Number of active layouts; 1 unless data is being migrated";
    gauges.one("layouts_active", active, layout.active.len() as u64);
    let shares = "Replicas of row and block partitions in the current layout";
    gauges.one("layout_shares", shares, layout.shares as u64);
    let synced = "Replicas of row and block partitions that are synced in the current layout";
    gauges.one("layout_shares_synced", synced, layout.shares_synced as u64);
    let staged = "Layout changes staged on this node";
    gauges.one("layout_staged_changes", staged, changes(&layout.staged));
}

fn changes(staged: &StagedReport) -> u64 {
    let StagedReport {
        nodes,
        replication_factor,
        zone_redundancy,
        away,
    } = staged;
    let settings = [replication_factor.is_some(), zone_redundancy.is_some(), away.is_some()];
    (nodes.len() + settings.into_iter().filter(|is_staged| *is_staged).count()) as u64
}
