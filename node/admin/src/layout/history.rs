//! Which layouts there were, and how far the newest has come.

use trellis_cluster::folder::NodeName;
use trellis_cluster::{Known, MissingCopies, Reason, Redundancy as Copies};
use trellis_config::Redundancy;
use trellis_s3api::object::hex;
use trellis_spec::layout::{Layout, Partition};

use super::force;
use super::report::{NodeMoving, VersionReport};
use crate::status::transition::{Progress, progress_of};

/// The layouts that are known, the newest first.
pub fn history_of(known: &Known) -> Vec<VersionReport> {
    let layouts = known.peer.knowledge.newest_first();
    layouts.map(|layout| version(known, layout)).collect()
}

fn version(known: &Known, layout: &Layout) -> VersionReport {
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

/// Who is copying what this layout gave it. Who has announced the end since the others were asked is not.
pub(crate) fn moving(redundancy: &Copies, known: &Known, newest: &Layout) -> Vec<NodeMoving> {
    let is_done = |node| {
        let Progress { synced, shares } = progress_of(known, newest, node);
        synced == shares
    };
    let syncing = redundancy.lacks.iter();
    let syncing = syncing.filter(|lack| lack.why == Reason::Syncing && !is_done(lack.node));
    let of = |lack: &MissingCopies| {
        let member = newest.member(lack.node)?;
        let evidence = redundancy.nodes.get(&lack.node);
        Some(NodeMoving {
            id: NodeName::of(member).to_string(),
            partitions_left: lack.partitions,
            missing: lack.missing,
            work: evidence.and_then(|evidence| evidence.sync.clone()),
        })
    };
    syncing.filter_map(of).collect()
}

/// Of all nodes of a layout.
pub(super) fn progress(known: &Known, layout: &Layout) -> Progress {
    layout.members.iter().fold(Progress::default(), |sum, member| {
        let Progress { synced, shares } = progress_of(known, layout, member.id);
        Progress {
            synced: sum.synced + synced,
            shares: sum.shares + shares,
        }
    })
}
