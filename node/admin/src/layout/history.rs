//! The history of layouts, and the progress of the migration to the newest one.

use trellis_cluster::folder::NodeName;
use trellis_cluster::{LayoutSnapshot, MissingCopies, Reason, Redundancy as RedundancySurvey};
use trellis_config::Redundancy;
use trellis_s3api::object::hex;
use trellis_spec::layout::{Layout, Partition};

use super::force;
use super::report::{NodeMigration, VersionReport};
use crate::status::redundancy::transition::{Progress, progress_of};

/// Describes the known layouts, newest first.
pub fn history_of(snapshot: &LayoutSnapshot) -> Vec<VersionReport> {
    let layouts = snapshot.peer.knowledge.newest_first();
    layouts.map(|layout| version_report(snapshot, layout)).collect()
}

fn version_report(snapshot: &LayoutSnapshot, layout: &Layout) -> VersionReport {
    let is_active = |partition: &Partition| {
        let view = snapshot.peer.knowledge.view(*partition);
        (view.lo..=view.hi).contains(&layout.version)
    };
    let progress = progress(snapshot, layout);
    let dates = snapshot.dates(layout.version);
    VersionReport {
        version: layout.version.0,
        hash: hex(&layout.hash()),
        decided_ms: dates.decided_ms,
        retired_ms: dates.retired_ms,
        forced: layout.forced.as_ref().map(|forced| force::report(&snapshot.peer.knowledge, layout, forced)),
        nodes: layout.members.len(),
        replication_factor: layout.replication_factor,
        zone_redundancy: Redundancy(layout.redundancy),
        partitions_active: layout.partitions().filter(is_active).count(),
        partitions: layout.partitions().count(),
        shares_synced: progress.synced,
        shares: progress.shares,
    }
}

/// The nodes that are still copying partitions for the newest layout, according to the last time that all nodes were
/// queried (the *survey*). A node is omitted if it has announced completion since then.
pub(crate) fn node_migrations(
    survey: &RedundancySurvey,
    snapshot: &LayoutSnapshot,
    newest: &Layout,
) -> Vec<NodeMigration> {
    let is_done = |node| {
        let Progress { synced, shares } = progress_of(snapshot, newest, node);
        synced == shares
    };
    let syncing = survey.lacks.iter();
    let syncing = syncing.filter(|missing| missing.why == Reason::Syncing && !is_done(missing.node));
    let migration = |missing: &MissingCopies| {
        let member = newest.member(missing.node)?;
        let report = survey.nodes.get(&missing.node);
        Some(NodeMigration {
            id: NodeName::of(member).to_string(),
            partitions_left: missing.partitions,
            missing: missing.missing,
            work: report.and_then(|report| report.sync.clone()),
        })
    };
    syncing.filter_map(migration).collect()
}

/// How many partition replicas of a layout have been copied to their assigned nodes, summed over all its nodes.
pub(super) fn progress(snapshot: &LayoutSnapshot, layout: &Layout) -> Progress {
    layout.members.iter().fold(Progress::default(), |sum, member| {
        let Progress { synced, shares } = progress_of(snapshot, layout, member.id);
        Progress { synced: sum.synced + synced, shares: sum.shares + shares }
    })
}
