//! The history of layouts, and the progress of the migration to the newest one.

use trellis_cluster::folder::NodeName;
use trellis_cluster::{LayoutSnapshot, MissingCopies, Reason, Redundancy as RedundancySurvey};
use trellis_config::Redundancy;
use trellis_s3api::object::hex;
use trellis_spec::layout::{Layout, Partition};

use super::force;
use super::report::{NodeMigration, VersionReport};
use crate::status::transition::{Progress, progress_of};

/// Describes the known layouts, newest first.
pub fn history_of(known: &LayoutSnapshot) -> Vec<VersionReport> {
    let layouts = known.peer.knowledge.newest_first();
    layouts.map(|layout| version(known, layout)).collect()
}

fn version(known: &LayoutSnapshot, layout: &Layout) -> VersionReport {
    let is_active = |partition: &Partition| {
        let view = known.peer.knowledge.view(*partition);
        (view.lo..=view.hi).contains(&layout.version)
    };
    let (progress, dates) = (progress(known, layout), known.dates(layout.version));
    VersionReport {
        version: layout.version.0,
        hash: hex(&layout.hash()),
        decided_ms: dates.decided_ms,
        retired_ms: dates.retired_ms,
        forced: layout
            .forced
            .as_ref()
            .map(|forced| force::report(&known.peer.knowledge, layout, forced)),
        nodes: layout.members.len(),
        replication_factor: layout.replication_factor,
        zone_redundancy: Redundancy(layout.redundancy),
        partitions_active: layout.partitions().filter(is_active).count(),
        partitions: layout.partitions().count(),
        shares_synced: progress.synced,
        shares: progress.shares,
    }
}

/// The nodes that are still copying partitions for the newest layout. A node is omitted if it has announced completion
/// since the survey.
pub(crate) fn moving(redundancy: &RedundancySurvey, known: &LayoutSnapshot, newest: &Layout) -> Vec<NodeMigration> {
    let is_done = |node| {
        let Progress { synced, shares } = progress_of(known, newest, node);
        synced == shares
    };
    let syncing = redundancy.lacks.iter();
    let syncing = syncing.filter(|lack| lack.why == Reason::Syncing && !is_done(lack.node));
    let of = |lack: &MissingCopies| {
        let member = newest.member(lack.node)?;
        let evidence = redundancy.nodes.get(&lack.node);
        Some(NodeMigration {
            id: NodeName::of(member).to_string(),
            partitions_left: lack.partitions,
            missing: lack.missing,
            work: evidence.and_then(|evidence| evidence.sync.clone()),
        })
    };
    syncing.filter_map(of).collect()
}

/// The sync progress of a layout, summed over its nodes.
pub(super) fn progress(known: &LayoutSnapshot, layout: &Layout) -> Progress {
    layout.members.iter().fold(Progress::default(), |sum, member| {
        let Progress { synced, shares } = progress_of(known, layout, member.id);
        Progress {
            synced: sum.synced + synced,
            shares: sum.shares + shares,
        }
    })
}
