//! Finds the rows of a partition that were written after some time, for a node that is catching up.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::Pulled;
use trellis_spec::peer::CallReply;
use trellis_spec::row::{Row, RowKey};
use trellis_spec::stamp::Stamp;

use super::RowReplica;
use crate::replica::fencing::RequestContext;

/// The limits on the search for one reply: the pages that it reads, and the time after which it reads no further one.
const PAGES_MAX: usize = 64;
const SEARCH_TIME: Duration = Duration::from_millis(500);

/// The recent rows in a range of keys.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RecentRows {
    pub(crate) rows: Vec<RecentRow>,
    /// The latest time in the ballot of any other row, in microseconds.
    pub(crate) latest_other_us: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RecentRow {
    pub(crate) key: RowKey,
    pub(crate) ballot: Stamp,
    pub(crate) inline_bytes: u64,
}

impl RecentRows {
    fn add(&mut self, page: &mut Pulled<RowKey, Row>, since_us: u64) {
        for (key, cell) in std::mem::take(&mut page.rows) {
            let Some(accepted) = cell.accepted else { continue };
            if accepted.ballot.time < since_us {
                self.latest_other_us = self.latest_other_us.max(accepted.ballot.time);
                continue;
            }
            self.rows.push(RecentRow {
                key,
                ballot: accepted.ballot,
                inline_bytes: accepted.content.live().map_or(0, Row::inline_bytes),
            });
        }
    }
}

impl RowReplica<'_> {
    /// Searches `page` and the pages after it. Afterwards it has no rows, and its bound is the end of the search.
    #[boxed]
    pub(super) async fn recent_rows<'a>(
        &'a self,
        context: RequestContext,
        page: &'a mut Pulled<RowKey, Row>,
        since_us: u64,
    ) -> RecentRows {
        let replica = self.replica;
        let deadline = replica.env.clock.monotonic() + SEARCH_TIME;
        let mut recent = RecentRows::default();
        recent.add(page, since_us);
        for _ in 1..PAGES_MAX {
            let has_space = 2 * recent.rows.len() < replica.limits.scan_max_rows;
            let Some(from) = page.bound.clone() else { break };
            if !has_space || replica.env.clock.monotonic() >= deadline {
                break;
            }
            let _permit = replica.repairs().disk_share.immediate_permit(&replica.env);
            let Ok(CallReply::Pulled(next)) = self.pull(context, &Extent::Everything, from, u32::MAX).await else {
                break;
            };
            *page = next;
            recent.add(page, since_us);
            tokio::task::yield_now().await;
        }
        recent
    }
}
