//! The layout: which one, what moves, what is staged.

use super::gauges::Gauges;
use crate::admin::layout::{LayoutReport, StagedReport};

pub(super) fn tell(gauges: &mut Gauges<'_>, layout: &LayoutReport) {
    let active = "Layouts that are needed: 1 when nothing moves";
    gauges.one("layouts_active", active, layout.active.len() as u64);
    let shares = "Shares of partitions that nodes hold in the newest layout";
    gauges.one("layout_shares", shares, layout.shares as u64);
    let synced = "Those of them that are at their new owners";
    gauges.one("layout_shares_synced", synced, layout.shares_synced as u64);
    let staged = "Changes of the layout that are staged on this node and not applied";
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
