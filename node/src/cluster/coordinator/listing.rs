//! Range reads over the rows of one placement.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_spec::gate::Gate;
use trellis_spec::listing::{Counted, ListingStep, Page, Skip, SkipStep};
use trellis_spec::machine::Machine;
use trellis_spec::peer::{Answer, Call};
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, Row, RowKey};
use trellis_spec::trace::ListingEvent;

use super::operations::ClusterError;
use super::place::{Place, Target};
use super::{Coordinator, watched};
use crate::cluster::replica::Payload;
use crate::cluster::replica::summary::{Listable, Span, replaced};
use crate::env::boxed;
use crate::env::seeded::NodeRules;
use crate::link::{Lane, SINCE_SKIPS, SINCE_SUMMARIES};

/// Tombstones that are skipped in one round trip. A replica that has to read them takes about a second.
const SKIPPED_MAX: u64 = 1 << 20;

/// A page of rows, and whether some replica's gate was closed.
pub struct Listed<V = Row> {
    /// The rows; none is a suspect any more.
    pub page: Page<RowKey, V>,
    /// The gate as the replicas reported it.
    pub gate: Gate,
}

/// The result of scanning under one view.
enum Scan<V> {
    Listed(Listed<V>),
    Failed(ClusterError),
    Moved(Place),
}

impl Coordinator {
    /// One page of a range, as a majority holds it; what differs is repaired before it is returned.
    #[boxed]
    pub async fn list(&self, span: &Span, counted: Counted) -> Result<Listed, ClusterError> {
        self.list_as(span, counted).await
    }

    /// The same of rows or of summaries of objects.
    pub(crate) async fn list_as<V: Listable>(&self, span: &Span, counted: Counted) -> Result<Listed<V>, ClusterError> {
        let listed = self.scan_in_time(span, counted).await?;
        self.repaired(span, listed).await
    }

    /// One page of a range with its suspects: every row is there that was acknowledged, and perhaps some that were not.
    #[boxed]
    pub async fn list_as_it_is(&self, span: &Span, counted: Counted) -> Result<Listed, ClusterError> {
        self.scan_in_time(span, counted).await
    }

    /// Where a listing goes on behind the tombstones that the range begins with, as far as a majority holds the same ones.
    /// Nothing where no majority tells: pages can be read all the same.
    pub(crate) async fn skip_deleted(&self, span: &Span) -> Option<RowKey> {
        let (deadline, mut limit) = (Duration::from_millis(self.limits.request_deadline_ms), SKIPPED_MAX);
        while limit >= span.limit as u64 {
            match self.env.timeout(deadline, self.skip(span, limit)).await.ok()? {
                SkipStep::To(key) => return Some(key.unwrap_or_else(|| span.to.clone())),
                SkipStep::Differing { fewest } => limit = fewest / 4,
                SkipStep::Wait => return None,
            }
        }
        Some(span.from.clone())
    }

    async fn skip(&self, span: &Span, limit: u64) -> SkipStep<RowKey> {
        let place = self.place(&span.placement);
        // The others may be no majority, and a node that is down would be waited for.
        if !place
            .sets
            .members()
            .iter()
            .all(|node| self.calls.speaks(*node, SINCE_SKIPS))
        {
            return SkipStep::Wait;
        }
        let mut skip = Skip::<_, NodeRules>::new(place.sets.clone());
        let mut calls = FuturesUnordered::new();
        for node in self.nearest_first(place.sets.members()) {
            let (from, to) = (span.from.clone(), span.to.clone());
            let envelope = place.envelope(Call::Skip { from, to, limit });
            let answered = self.call(node, Lane::Control, envelope, Payload::Nothing);
            calls.push(async move { (node, answered.await.0) });
        }
        while let Some((node, answer)) = calls.next().await {
            let Answer::Deleted(deleted) = answer else {
                match self.moved(&place) {
                    Some(_) => break,
                    None => continue,
                }
            };
            let step = skip.on((node, deleted));
            if step != SkipStep::Wait {
                return step;
            }
        }
        SkipStep::Wait
    }

    async fn scan_in_time<V: Listable>(&self, span: &Span, counted: Counted) -> Result<Listed<V>, ClusterError> {
        let limit = Duration::from_millis(self.limits.request_deadline_ms);
        let scanned = self.env.timeout(limit, self.scan(span, counted)).await;
        scanned.map_err(|_| ClusterError::Unreached)?
    }

    /// Begins again when the view rises: all answers of a page are given under one.
    async fn scan<V: Listable>(&self, span: &Span, counted: Counted) -> Result<Listed<V>, ClusterError> {
        let mut place = self.place(&span.placement);
        loop {
            match self.scan_at(&place, span, counted).await {
                Scan::Listed(listed) => return Ok(listed),
                Scan::Failed(error) => return Err(error),
                Scan::Moved(moved) => place = moved,
            }
        }
    }

    async fn scan_at<V: Listable>(&self, place: &Place, span: &Span, counted: Counted) -> Scan<V> {
        let mut listing = watched::listing(self.replica.recorder(), place, span, counted);
        let mut calls = FuturesUnordered::new();
        for node in self.nearest_first(place.sets.members()) {
            listing.also(|run| run.events.push(ListingEvent::Asked(node)));
            let envelope = place.envelope(V::call(span, self.calls.speaks(node, SINCE_SUMMARIES)));
            let answered = self.call(node, Lane::Control, envelope, Payload::Nothing);
            calls.push(async move { (node, answered.await.0) });
        }
        let mut gate = Gate::Open;
        while let Some((node, answer)) = calls.next().await {
            let Some(page) = V::page(answer) else {
                match self.moved(place) {
                    Some(moved) => return Scan::Moved(moved),
                    None => continue,
                }
            };
            gate = gate.combined(page.gate.gate);
            match listing.on((node, page)) {
                ListingStep::Wait => {}
                ListingStep::Done(page) => return Scan::Listed(Listed { page, gate }),
                ListingStep::Overtaken => return Scan::Failed(ClusterError::Gated),
            }
        }
        Scan::Failed(ClusterError::Unreached)
    }

    /// Reads every suspect, which repairs it, some at a time.
    async fn repaired<V: Listable>(&self, span: &Span, mut listed: Listed<V>) -> Result<Listed<V>, ClusterError> {
        const REPAIRS_AT_A_TIME: usize = 32;
        let suspects = listed.page.suspects.clone();
        let reads = suspects.into_iter().map(|key| async move {
            let target = Target {
                address: Address {
                    placement: span.placement,
                    key: key.clone(),
                },
                gate: span.gate.clone(),
            };
            (key, self.read(&target, Fetch::Head).await)
        });
        let mut reads = futures_util::stream::iter(reads).buffer_unordered(REPAIRS_AT_A_TIME);
        while let Some((key, found)) = reads.next().await {
            let found = found?.accepted.and_then(|held| replaced(held, V::of));
            listed.page.repaired(&key, found);
        }
        drop(reads);
        Ok(listed)
    }
}
