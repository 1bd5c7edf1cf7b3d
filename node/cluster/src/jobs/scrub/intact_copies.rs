//! Determines whether another replica has an intact copy of a row that could not be repaired. The result is only
//! reported, by `trellis repair lost`.
//!
//! The *remaining* replicas are those that are connected or are members of the newest layout.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::tags::table::ITEM_VALUES;
use trellis_link::Lane;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Accepted;
use trellis_spec::row::{Row, RowKey};
use trellis_spec::shard::{Request, Response};

use super::derived_rows;
use crate::common::keyspace::epoch_of;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Spread};
use crate::inventory::corrupt::LostKey;
use crate::replica::items::tables::split_value_key;
use crate::replica::rows::corrupt::{Corrupt, is_altered};

/// Returns the row unless it can be restored, and whether every remaining replica has replied.
#[boxed]
pub(super) async fn check(coordinator: &Coordinator, physical_key: &[u8], state: &Corrupt) -> Option<(LostKey, bool)> {
    let (key, own) = match state {
        Corrupt::Body(_, key, accepted) => (Some(key), Some(accepted)),
        Corrupt::Altered(_, key) | Corrupt::Head(_, key, _) => (Some(key), None),
        Corrupt::Other if physical_key.first() == Some(&ITEM_VALUES) => (None, None),
        Corrupt::Other | Corrupt::Resolved => return None,
    };
    let partition = epoch_of(physical_key)?.partition;
    let place = coordinator.place_of(partition, Spread::Majorities);
    if !place.sets.members().contains(&coordinator.me()) {
        return None;
    }
    let (lost, replied) = match key {
        Some(key) if derived_rows::shard_of(key).is_some() => return None,
        Some(key) => {
            let replied = without_register(coordinator, &place, key, own).await?;
            (LostKey::Register(coordinator.logical_key(partition, key)), replied)
        }
        None => {
            let (key, dot) = split_value_key(physical_key)?;
            let copies = coordinator.item_copies(&place, &key.to_vec()).await;
            if (copies.values().flatten()).any(|value| value.dot == dot && value.is_complete()) {
                return None;
            }
            (LostKey::Item(key.to_vec()), copies.into_keys().collect())
        }
    };
    let remaining = coordinator.remaining_replicas(partition);
    let is_confirmed = (remaining.iter()).all(|node| *node == coordinator.me() || replied.contains(node));
    Some((lost, is_confirmed))
}

/// The other replicas that replied, or `None` if one has an intact copy. `own` is this replica's metadata, if known.
async fn without_register(
    coordinator: &Coordinator,
    place: &Place,
    key: &RowKey,
    own: Option<&Accepted<Row>>,
) -> Option<Vec<NodeId>> {
    let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
    let mut replied = Vec::new();
    for node in coordinator.responsive_peers(place) {
        let fetch = coordinator.call_member(place, node, Lane::Bulk, Call::Move(Request::Fetch(vec![key.clone()])));
        let reply = coordinator.calls.transfer(node, Lane::Bulk, timeout, fetch).await;
        let Some((CallReply::Move(Response::Rows(rows)), _)) = reply else {
            continue;
        };
        let is_current = |copy: &Accepted<Row>| own.is_none_or(|own| copy.op == own.op || copy.ballot > own.ballot);
        if (rows.iter().flatten()).any(|copy| is_current(copy) && copy.content.is_whole() && !is_altered(copy)) {
            return None;
        }
        replied.push(node);
    }
    Some(replied)
}
