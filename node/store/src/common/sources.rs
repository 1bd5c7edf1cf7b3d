//! Records the rows from which a cached value is built, and checks later whether they have changed.

use std::cell::RefCell;
use std::pin::pin;

use futures_util::{StreamExt, stream};
use trellis_cluster::{Coordinator, Found, Target};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::register::{Fetch, OpId};
use trellis_spec::row::Address;
use trellis_spec::stamp::Stamp;

/// The number of rows that are read at a time.
const CONCURRENT_READS: usize = 32;

/// The operation and the ballot that wrote a row; `None` if the row is absent or deleted.
type Revision = Option<(OpId, Stamp)>;

tokio::task_local! {
    static ROWS: RefCell<Vec<(Address, Revision)>>;
}

/// The rows of the system partition that a lookup has read.
pub(crate) struct Sources {
    rows: Vec<(Address, Revision)>,
    /// The last forced layout that may have rolled back such rows, when the lookup started.
    metadata_lost: LayoutVersion,
}

fn revision(found: &Found) -> Revision {
    let live = found.accepted.as_ref().filter(|row| row.content.live().is_some());
    live.map(|row| (row.op, row.ballot))
}

/// Adds a row to the sources of the lookup in progress, if there is one.
pub(crate) fn record(address: Address, found: &Found) {
    let _ = ROWS.try_with(|rows| rows.borrow_mut().push((address, revision(found))));
}

impl Sources {
    /// Runs a lookup, which must depend on nothing but the rows that it [records](record).
    pub(crate) async fn of<F: Future>(coordinator: &Coordinator, lookup: F) -> (F::Output, Sources) {
        let metadata_lost = coordinator.recovery.metadata_lost();
        let mut scope = pin!(ROWS.scope(RefCell::default(), lookup));
        let output = scope.as_mut().await;
        let rows = scope.take_value().unwrap_or_default().into_inner();
        (output, Sources { rows, metadata_lost })
    }

    /// Reads all rows from a quorum, concurrently. Returns `false` at once if the node knows that it has no quorum.
    pub(crate) async fn are_unchanged(&self, coordinator: &Coordinator) -> bool {
        // A lookup also caches the shard map of a bucket, which a forced layout invalidates.
        let is_trusted = || coordinator.recovery.trusts_cache(self.metadata_lost);
        let Some((first, _)) = self.rows.first().filter(|_| is_trusted()) else {
            return false;
        };
        let is_unchanged = |index: usize| async move {
            let (address, expected) = &self.rows[index];
            let found = coordinator.read_row(&Target::of(address.clone()), Fetch::Metadata).await;
            found.is_ok_and(|found| revision(&found) == *expected)
        };
        let reads = stream::iter(0..self.rows.len()).map(is_unchanged);
        let all_unchanged = reads.buffer_unordered(CONCURRENT_READS).all(std::future::ready);
        let without_quorum = async { Some(false) };
        coordinator.or_offline(first, all_unchanged, |_| false, without_quorum).await && is_trusted()
    }
}
