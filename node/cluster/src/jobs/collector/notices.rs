//! The messages between collectors. A *notice* lists versions that rows of the sender no longer refer to.
//!
//! Any storage node can have dependents of a version, so each one gets every notice. A notice is stored for each
//! recipient until that node has stored it, so a node that was offline receives it later.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_env::tags::garbage_record::{DROPPED, NOTICES};
use trellis_spec::block::RefersToBlocks;
use trellis_spec::layout::{Partition, retains_permanently};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Fetch;
use trellis_spec::row::{RowKey, VersionId};
use trellis_storage::{Batch, Change, Rows, SpaceClass};

use super::STEP_ROWS;
use crate::blocks::dependents::{live, record_key, version_in};
use crate::common::keyspace::{CellsError, end_of};
use crate::coordinator::Coordinator;
use crate::jobs::runner::Runner;
use crate::replica::Replica;
use crate::replica::changes::digest_of;
use crate::replica::serve::Serve;
use crate::wire::{decode, encode};

/// The maximum interval between two deliveries. It is shorter than that of the rounds, because a recipient may be full.
const DELIVERY_INTERVAL: Duration = Duration::from_secs(5);
/// The delay between two pages, which lets other tasks run.
const PAGE_DELAY: Duration = Duration::from_millis(1);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Notice {
    pub versions: Vec<VersionId>,
    /// Versions on which only annotations can depend.
    pub inline: Vec<VersionId>,
}

/// A version, and the partition and stored key of a row that may refer to it.
pub(super) type Lookup = (VersionId, Partition, RowKey);

/// A request to another collector. The reply is a `Vec<bool>`, which is empty for a notice.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Notice(Notice),
    /// Requests [`is_named`] for each element. A slow disk replies only for the first ones.
    Lookups(Vec<Lookup>),
}

impl Serve for Request {
    async fn serve(self, replica: &Replica) -> Option<Vec<bool>> {
        match self {
            Request::Notice(notice) => {
                retry_if_missed(replica, &notice);
                let cells = replica.cells();
                let batch = vec![stored(replica.layouts().now().peer.me, &notice)];
                cells.ready().await.ok()?;
                let store = || cells.rows.apply_within(batch.clone(), SpaceClass::Upkeep);
                cells.durable(replica.read(store).await.ok()?).await.ok()?;
                Some(Vec::new())
            }
            Request::Lookups(lookups) => {
                let _permit = replica.repairs().disk_share.immediate_permit(&replica.env);
                Some(look_up(replica, &lookups).await)
            }
        }
    }
}

/// Repeats the repairs that wait for a block, if a client has deleted or overwritten its object.
fn retry_if_missed(replica: &Replica, notice: &Notice) {
    if replica.repairs().copies.misses_any(&notice.versions) {
        replica.repairs().workers.retry_events.record_remote_change();
    }
}

/// The result of [`is_named`] for as many lookups as fit into one reply, and for at least one.
pub(super) async fn look_up(replica: &Replica, lookups: &[Lookup]) -> Vec<bool> {
    let mut found = Vec::new();
    let deadline = replica.reply_deadline();
    for lookup in lookups {
        found.push(replica.read(|| is_named(replica, lookup)).await);
        if deadline.has_passed() {
            break;
        }
    }
    found
}

/// Whether this node's copy of the row refers to the version. The copy may be stale, but its replacement then causes a
/// notice. A pending version does not count, because only a quorum decides it.
pub(super) fn is_named(replica: &Replica, (version, partition, key): &Lookup) -> bool {
    let snapshot = replica.layouts().now();
    let Peer { me, knowledge } = &snapshot.peer;
    let is_owner = knowledge.newest().is_some_and(|newest| newest.holds(*me, *partition));
    // A forced layout may have lost the row that a former owner retains, in which case no notice follows.
    if !is_owner && retains_permanently(knowledge, *me, *partition) {
        return false;
    }
    let cell = (replica.epoch(*partition)).and_then(|epoch| replica.cells().load(epoch, key, Fetch::Metadata).ok());
    let row = cell.as_ref().and_then(|cell| live(&cell.value));
    row.is_some_and(|row| row.names(*version) && row.version().is_none_or(|version| version.is_live()))
}

#[boxed]
pub(super) async fn send(coordinator: &Coordinator, node: NodeId, request: Request) -> Option<Vec<bool>> {
    let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
    coordinator.calls.query(node, request, timeout).await
}

fn prefix_of(recipient: NodeId) -> Bytes {
    record_key(NOTICES, &recipient.0.to_be_bytes())
}

fn stored(recipient: NodeId, notice: &Notice) -> (Bytes, Change) {
    let key = [&prefix_of(recipient)[..], &digest_of(notice).0].concat();
    (key.into(), Change::Put(encode(notice)))
}

/// The stored notice for a recipient that follows the key `after`, with its key. A corrupt notice is empty.
pub(super) fn next_for(
    rows: &dyn Rows,
    recipient: NodeId,
    after: &[u8],
) -> Result<Option<(Bytes, Notice)>, CellsError> {
    let prefix = prefix_of(recipient);
    let from = [after, &[0]].concat().max(prefix.to_vec());
    let row = rows.scan(&from, &end_of(&prefix), 1)?.value.pop();
    Ok(row.map(|(key, value)| (key, decode(&value).unwrap_or_default())))
}

/// Turns the versions that this node's rows have dropped into stored notices.
#[boxed]
pub(super) async fn create(coordinator: &Coordinator) -> Result<(), CellsError> {
    let cells = coordinator.replica.cells();
    let recipients = coordinator.layouts().now().storage_nodes();
    let mut from = record_key(DROPPED, &[]);
    let end = end_of(&from);
    loop {
        cells.ready().await?;
        let keys = cells.rows.keys(&from, &end, STEP_ROWS)?.value;
        let notice = Notice {
            versions: keys.iter().filter_map(|key| version_in(key)).collect(),
            inline: cells.inline_drops.take(STEP_ROWS),
        };
        let count = keys.len().max(notice.inline.len());
        from = keys.last().cloned().unwrap_or(from);
        if count > 0 {
            retry_if_missed(&coordinator.replica, &notice);
            let mut batch: Batch = keys.into_iter().map(|key| (key, Change::Remove)).collect();
            batch.extend(recipients.iter().map(|node| stored(*node, &notice)));
            cells.rows.apply_within(batch, SpaceClass::Upkeep)?;
        }
        if count < STEP_ROWS {
            return Ok(());
        }
        coordinator.env.clock.sleep(PAGE_DELAY).await;
    }
}

/// Sends the notices for other nodes, independently of the rounds.
#[boxed]
pub(super) async fn deliver_forever(coordinator: &Coordinator) {
    let interval = DELIVERY_INTERVAL.min(Duration::from_millis(coordinator.limits.gc_interval_ms));
    let mut idle_at = None;
    let mut runner = Runner::new(coordinator);
    loop {
        runner.after(interval).await;
        let last_commit = coordinator.replica.last_commit();
        if last_commit.is_none() || last_commit != idle_at {
            // The rounds report the errors of the row store.
            let is_created = create(coordinator).await.is_ok();
            let is_delivered = deliver(coordinator).await.unwrap_or(false);
            idle_at = last_commit.filter(|_| is_created && is_delivered);
        }
    }
}

/// Returns whether all notices were delivered.
async fn deliver(coordinator: &Coordinator) -> Result<bool, CellsError> {
    let rows = &coordinator.replica.cells().rows;
    let mut deliveries = Vec::new();
    let mut from = record_key(NOTICES, &[]);
    let end = end_of(&from);
    while let Some(key) = rows.keys(&from, &end, 1)?.value.pop()
        && let Some(id) = key[2..].first_chunk()
    {
        let node = NodeId(u64::from_be_bytes(*id));
        from = end_of(&prefix_of(node));
        if node != coordinator.me() {
            deliveries.push(deliver_to(coordinator, node));
        }
    }
    Ok(join_all(deliveries).await.iter().all(|result| matches!(result, Ok(true))))
}

/// Notices are discarded if the node has left the layout.
async fn deliver_to(coordinator: &Coordinator, node: NodeId) -> Result<bool, CellsError> {
    let cells = coordinator.replica.cells();
    let mut after = Bytes::new();
    let is_needed = coordinator.layouts().now().storage_nodes().contains(&node);
    while let Some((key, notice)) = next_for(cells.rows.as_ref(), node, &after)? {
        if is_needed && send(coordinator, node, Request::Notice(notice)).await.is_none() {
            return Ok(false);
        }
        cells.ready().await?;
        cells.rows.apply_within(vec![(key.clone(), Change::Remove)], SpaceClass::Upkeep)?;
        after = key;
        coordinator.env.clock.sleep(PAGE_DELAY).await;
    }
    Ok(true)
}
