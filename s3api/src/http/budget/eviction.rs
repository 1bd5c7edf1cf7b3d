//! Chooses the clients that are disconnected so that a waiting request gets their memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::account::{Account, LEVELS, Ledger};
use super::client::{Client, Rank};

/// The minimum time between two warnings about evictions.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The reservations of a pool that end when their client is evicted.
pub(super) struct Holders {
    pub(super) by_id: BTreeMap<u64, Holder>,
    warned_at: Option<Instant>,
}

pub(super) struct Holder {
    pub(super) account: Account,
    pub(super) bytes: usize,
    pub(super) client: Arc<Client>,
}

/// The need for which clients are evicted.
#[derive(Clone, Copy)]
pub(super) enum Demand {
    /// A request for `bytes` is waiting, whose account has this [load](super::account). It is starving if it has waited
    /// for long, and its account holds nothing.
    Request { load: usize, bytes: usize, is_starving: bool },
    /// The pool is far over its limit.
    Overdraft,
}

impl Demand {
    /// Whether a holder with this load may be evicted. A busy client cannot evict a more modest one that is merely slow.
    fn outweighs(self, rank: Rank, holder_load: usize) -> bool {
        match self {
            Demand::Request { load, bytes, is_starving } => {
                rank.is_stalled
                    || (rank.is_slow && holder_load >= load)
                    || (is_starving && holder_load >= load + 2 * LEVELS * bytes)
            }
            Demand::Overdraft => true,
        }
    }
}

impl Holders {
    pub(super) const fn new() -> Holders {
        Holders { by_id: BTreeMap::new(), warned_at: None }
    }

    /// Evicts clients until `bytes` will be freed, including the memory that evicted clients have yet to release.
    /// Stalled clients come first, and then those with the highest load. Returns `false`, without evicting any, if that
    /// would not free enough for a request.
    pub(super) fn evict(&mut self, ledger: &Ledger, mut bytes: usize, demand: Demand, now: Instant) -> bool {
        let mut candidates = Vec::new();
        for holder in self.by_id.values() {
            let rank = holder.client.rank(now);
            let load = ledger.load(holder.account);
            if holder.client.is_evicted() {
                bytes = bytes.saturating_sub(holder.bytes);
            } else if demand.outweighs(rank, load) {
                candidates.push((Reverse((rank.is_stalled, load, rank)), holder));
            }
        }
        let evictable_bytes: usize = candidates.iter().map(|(_, holder)| holder.bytes).sum();
        if evictable_bytes < bytes && matches!(demand, Demand::Request { .. }) {
            return false;
        }
        candidates.sort_by_key(|(order, _)| *order);
        for (_, holder) in candidates {
            if bytes == 0 {
                break;
            }
            if self.warned_at.is_none_or(|last| now >= last + WARNING_INTERVAL) {
                self.warned_at = Some(now);
                warn!("memory budget exhausted; closing the connections of slow clients");
            }
            holder.client.evict();
            bytes = bytes.saturating_sub(holder.bytes);
        }
        true
    }
}
