//! Reads from a replica in this node's zone, whose results may be stale or unacknowledged.
//!
//! Where one quorum read only supplies the address of the next, a *guess* of that address lets both start at once. The
//! second result is used only if the first confirms the guess, so a wrong guess costs time, but changes no result.

use std::time::Duration;

use trellis_env::boxed;
use trellis_link::Lane;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Fetch, Reply, Request};
use trellis_spec::row::{Address, Row, RowKey};
use trellis_spec::shard::relocate;

use super::Coordinator;
use super::routing::place::{Place, Spread};
use crate::replica::cells::summary::{Listable, Span};

/// A guess that takes longer would cost more than the round trip that it can save.
const GUESS_TIMEOUT: Duration = Duration::from_millis(50);

impl Coordinator {
    /// Guesses the head of a row. Returns `None` if there is no guess, or the row seems to be absent.
    #[boxed]
    pub async fn guess_row<'a>(&'a self, address: &'a Address) -> Option<Accepted<Row>> {
        let place = self.place_at(address);
        let call = Call::Row { key: address.key.clone(), gate: None, request: Request::Read(Fetch::Metadata) };
        let reply = self.call_nearby(&place, call).await?;
        let CallReply::Row { reply: Reply::Row { accepted }, .. } = reply else {
            return None;
        };
        accepted
    }

    /// Guesses the keys of the listed rows in one page of a range, and whether more rows follow.
    pub async fn guess_keys<V: Listable>(
        &self,
        mut span: Span,
        is_listed: impl Fn(&V) -> bool,
    ) -> Option<(Vec<RowKey>, bool)> {
        let place = self.place_row(&span.placement, &span.from, Spread::Majorities);
        let shard_end = place.row_end(&span.from, &span.to);
        let has_next_shard = shard_end.is_some();
        span.to = shard_end.unwrap_or(span.to);
        let page = V::page(self.call_nearby(&place, V::call(&span)).await?)?;
        let live_rows = page.rows.into_iter().filter(|(_, row)| row.content.live().is_some_and(&is_listed));
        let mut keys: Vec<RowKey> = live_rows.map(|(key, _)| key).collect();
        if let Some(bucket) = place.sharded_bucket() {
            keys.iter_mut().for_each(|key| relocate(key, bucket));
        }
        Some((keys, has_next_shard || page.bound.is_some()))
    }

    async fn call_nearby(&self, place: &Place, call: Call) -> Option<CallReply> {
        let is_nearby = |node: &NodeId| self.is_connected(*node) && self.calls.is_in_own_zone(*node);
        let node = self.nearest_first(place.sets.members()).into_iter().find(is_nearby)?;
        let reply = self.call_member(place, node, Lane::Control, call);
        let (reply, _) = self.env.timeout(GUESS_TIMEOUT, reply).await.ok()?;
        Some(reply)
    }
}
