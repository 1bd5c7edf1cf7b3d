//! Declares a corrupt row [lost](trellis_spec::register::loss) if no remaining replica can repair it.

use std::collections::BTreeMap;

use trellis_env::boxed;
use trellis_env::seeded::{NodeFlaw, NodeRules, has_flaw};
use trellis_spec::quorum::{NodeId, Verdict, Vote};
use trellis_spec::register::loss::{Holding, Loss, Survey, may_revert, promises};
use trellis_spec::register::{Accepted, Fetch, Purpose, Request};
use trellis_spec::row::{Row, RowKey, VersionedKey};
use trellis_spec::stamp::Stamp;

use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Spread;
use crate::replica::rows::lost::placeholder;

type Replies = BTreeMap<NodeId, Holding<Row>>;

/// Surveys the replicas of a row, and declares it lost if possible. `head` is its metadata, unless that is corrupt, in
/// which case `above` exceeds all its ballots.
///
/// Returns whether the row should now be settled, to repair it or to replicate its loss.
#[boxed]
pub(super) async fn resolve(
    coordinator: &Coordinator,
    epoch: PartitionEpoch,
    key: &RowKey,
    head: Option<Accepted<Row>>,
    above: Stamp,
) -> Result<bool, CellsError> {
    let replica = &coordinator.replica;
    let (place, logical_key) = coordinator.place_stored(epoch.partition, key, Spread::Majorities);
    let query = |request| coordinator.survey_row(&place, &logical_key, request);
    let mut replies = query(Request::Read(if head.is_some() { Fetch::Full } else { Fetch::Metadata })).await;
    let vote = |node| match replies.get(&node) {
        Some(Holding::Intact(_)) => Vote::Yes,
        Some(Holding::Bodiless(_) | Holding::Corrupt) | None => Vote::No,
    };
    if place.sets.verdict(vote) == Verdict::Reached {
        return Ok(true);
    }
    // A row that has moved to another shard is removed from this one anyway.
    let has_moved = place.stored_key(&logical_key) != *key && !place.is_joint();
    if has_moved || has_flaw(NodeFlaw::LossNeverDeclared) {
        return Ok(false);
    }
    let decide = |replies: &Replies, rule: &dyn Fn(Survey<'_, Row>) -> Option<Loss>| {
        let sets = &place.sets;
        let remaining = &coordinator.remaining_members(&place);
        rule(Survey { sets, remaining, replies }).filter(|_| coordinator.changed_place(&place).is_none())
    };
    if let Some(head) = &head {
        for (node, reply) in query(Request::Read(Fetch::Metadata)).await {
            if let (Some(Holding::Corrupt), Holding::Intact(Some(other))) = (replies.get(&node), reply) {
                replies.insert(node, Holding::Bodiless(other));
            }
        }
        let is_lost = decide(&replies, &|survey| survey.loss_of_body::<NodeRules>(head)).is_some();
        return Ok(is_lost && replica.read(|| replica.row_repair().give_up_body(epoch, key, head)).await?);
    }
    let is_forced = (coordinator.layouts().now().peer.knowledge).accepts_loss_in(epoch.partition);
    let row = VersionedKey::of_row(key, 0).map(|(_, row)| row);
    let may_revert = may_revert::<NodeRules>(row, is_forced);
    // The promise of a corrupt replica excludes only earlier microseconds, so the placeholder has an earlier stamp.
    let stamp = coordinator.stamp(above);
    let ballot = coordinator.stamp(stamp);
    let purpose = Purpose::Settle;
    let value = placeholder(key, stamp, replica.dates().creation_us / 1000);
    let loss_of_head =
        |replies: &Replies| decide(replies, &|survey| survey.loss_of_head::<NodeRules>(value.is_some(), may_revert));
    // Promises preempt writers, so they are requested only if the reads indicate a loss.
    if loss_of_head(&replies).is_none() {
        return Ok(false);
    }
    let prepares = query(Request::Prepare { ballot, purpose }).await;
    let Some(loss) = loss_of_head(&promises::<_, NodeRules>(&replies, prepares)) else {
        return Ok(false);
    };
    replica.read(|| replica.versions().reset_current_row(epoch, key, above)).await?;
    if loss == Loss::Row {
        // No replica has a value that the copy in the current row could outvote.
        replica.read(|| replica.versions().restore_version(epoch, key, above)).await?;
    }
    let value = value.filter(|_| loss == Loss::Row);
    replica.read(|| replica.row_repair().give_up_head(epoch, key, value.clone(), ballot)).await?;
    Ok(true)
}
