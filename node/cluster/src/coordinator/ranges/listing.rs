//! Range reads over the rows of one placement, such as the objects of a bucket.

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::gate::Gate;
use trellis_spec::listing::abridge::{Omissions, is_dead};
use trellis_spec::listing::unreadable::listed_instead;
use trellis_spec::listing::{ListingStep, Page, ReplyFilter};
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{Address, Object, Placement, Row, RowKey};
use trellis_spec::shard::relocate;
use trellis_spec::trace::ListingEvent;

use crate::coordinator::quorum::recorded;
use crate::coordinator::routing::place::{Place, Spread, Target};
use crate::coordinator::routing::route::is_redirection;
use crate::coordinator::rows::operations::ClusterError;
use crate::coordinator::{Coordinator, REPAIR_BATCH_ROWS};
use crate::replica::cells::summary::{Listable, Span, map_accepted};
use crate::replica::rows::abridged::{Abridgement, omitted_in};
use crate::replica::rows::incomplete;
use crate::replica::rows::lost::unknown_object;

/// A page that is not full ends after this many shards, so that it is read within the deadline of one request.
const SHARDS_PER_PAGE_MAX: usize = 4;

/// A page of rows, and whether some replica's gate was closed.
pub struct Listed<V = Row> {
    /// The rows, none of which is still a suspect.
    pub page: Page<RowKey, V>,
    /// The gate as the replicas reported it.
    pub gate: Gate,
}

/// The result of scanning under one view.
enum Scan<V> {
    Listed(Listed<V>),
    /// The page reaches the end of a shard, and the range continues in the next one.
    ShardEnded(Listed<V>),
    Failed(ClusterError),
    /// The view or the shard map has changed, and this is the new place.
    Moved(Place),
    /// The replicas have omitted different rows.
    Mismatch,
}

impl Coordinator {
    /// The rows from `from` to `to`, in pages of the largest size and without a check of their gate.
    pub fn span(&self, placement: Placement, from: RowKey, to: RowKey) -> Span {
        Span { placement, from, to, limit: self.limits.scan_max_rows, gate: None }
    }

    /// Reads one page of a range from a majority. Rows on which the replicas differ are repaired first.
    #[boxed]
    pub async fn list_rows(&self, span: &Span, filter: ReplyFilter) -> Result<Listed, ClusterError> {
        let listed = self.scan_with_deadline(span, filter, None).await?;
        self.repair_suspects(span, listed).await
    }

    /// Like [`Self::list_rows`], for a caller that needs no [dead rows](trellis_spec::listing::abridge). They are
    /// omitted, or appear as tombstones.
    pub async fn list_live<V: Listable>(&self, span: &Span) -> Result<Listed<V>, ClusterError> {
        let listed = self.scan_with_deadline::<V>(span, ReplyFilter::All, Some(&Abridgement::DeadRows));
        let mut listed = self.repair_suspects(span, listed.await?).await?;
        for row in listed.page.rows.values_mut() {
            if is_dead(row) {
                row.content = Content::Tombstone;
            }
        }
        Ok(listed)
    }

    /// Like [`Self::list_live`], for entire rows.
    #[boxed]
    pub async fn list_live_rows(&self, span: &Span) -> Result<Listed, ClusterError> {
        self.list_live(span).await
    }

    /// Reads one page of a range without repairing its suspects. It has every acknowledged row, and possibly
    /// unacknowledged ones. The page of a bucket deletion can omit dead rows.
    #[boxed]
    pub async fn list_unrepaired(&self, span: &Span, filter: ReplyFilter) -> Result<Listed, ClusterError> {
        let abridgement = (filter != ReplyFilter::All).then_some(&Abridgement::DeadRows);
        self.scan_with_deadline(span, filter, abridgement).await
    }

    async fn scan_with_deadline<V: Listable>(
        &self,
        span: &Span,
        filter: ReplyFilter,
        abridgement: Option<&Abridgement>,
    ) -> Result<Listed<V>, ClusterError> {
        let place = self.place_row(&span.placement, &span.from, Spread::Majorities);
        let deadline = self.deadline_at(&place);
        tokio::select! {
            biased;
            scanned = self.scan(place, span, filter, abridgement) => scanned,
            () = deadline => Err(ClusterError::NoQuorum),
        }
    }

    /// Reads one shard after the other until the page is full. All replies for one shard are given under one view and
    /// map.
    async fn scan<V: Listable>(
        &self,
        mut place: Place,
        span: &Span,
        filter: ReplyFilter,
        mut abridgement: Option<&Abridgement>,
    ) -> Result<Listed<V>, ClusterError> {
        let mut remaining_span = None;
        let mut earlier_pages = None;
        let mut shard_count = 1;
        loop {
            let (listed, has_shard_ended) =
                match self.scan_at(&place, remaining_span.as_ref().unwrap_or(span), filter, abridgement).await {
                    Scan::Listed(listed) => (listed, false),
                    Scan::ShardEnded(listed) => (listed, true),
                    Scan::Failed(error) => return Err(error),
                    Scan::Mismatch => {
                        abridgement = None;
                        continue;
                    }
                    Scan::Moved(new_place) => {
                        place = new_place;
                        continue;
                    }
                };
            let listed = append_page(earlier_pages.take(), listed);
            if !has_shard_ended || shard_count == SHARDS_PER_PAGE_MAX {
                return Ok(listed);
            }
            let limit = span.limit.saturating_sub(listed.page.live().count());
            let Some(from) = listed.page.bound.clone().filter(|_| limit > 0) else {
                return Ok(listed);
            };
            place = self.place_row(&span.placement, &from, Spread::Majorities);
            remaining_span = Some(Span { from, limit, ..span.clone() });
            (earlier_pages, shard_count) = (Some(listed), shard_count + 1);
        }
    }

    /// Reads one page from the shard at `place`.
    async fn scan_at<V: Listable>(
        &self,
        place: &Place,
        span: &Span,
        filter: ReplyFilter,
        abridgement: Option<&Abridgement>,
    ) -> Scan<V> {
        let abridgement = abridgement.filter(|_| place.can_omit_dead_rows());
        let end = place.row_end(&span.from, &span.to);
        let clipped = end.clone().map(|to| Span { to, ..span.clone() });
        let span = clipped.as_ref().unwrap_or(span);
        let mut listing = recorded::listing(self.replica.recorder(), place, span, filter);
        let mut calls = FuturesUnordered::new();
        for node in self.nearest_first(place.sets.members()) {
            listing.record_event(|run| run.events.push(ListingEvent::Requested(node)));
            let call = V::call(span);
            let pending_reply = self.call_abridged(place, node, Lane::Control, call, abridgement);
            calls.push(async move { (node, pending_reply.await) });
        }
        let mut gate = Gate::Open;
        let mut error = ClusterError::NoQuorum;
        let mut omissions = Omissions::default();
        while let Some((node, (reply, body))) = calls.next().await {
            if is_redirection(&reply)
                && let Some(new_place) = self.redirect(place, &span.from, &reply).await
            {
                return Scan::Moved(new_place);
            }
            let reply = incomplete::page_in(&body).filter(|_| V::HAS_PLACEHOLDERS).unwrap_or(reply);
            let Some(mut page) = V::page(reply) else {
                error = error.after_rejection(&body);
                continue;
            };
            if !omissions.admit::<NodeRules>(omitted_in(&body)) {
                return Scan::Mismatch;
            }
            if let Some(bucket) = place.sharded_bucket() {
                let keys = page.rows.iter_mut().map(|(key, _)| key).chain(&mut page.bound);
                keys.for_each(|key| relocate(key, bucket));
            }
            gate = gate.combined(page.gate.gate);
            match listing.on((node, page)) {
                ListingStep::Wait => {}
                ListingStep::Done(page) if page.bound.is_none() && end.is_some() => {
                    let page = Page { bound: end, ..page };
                    return Scan::ShardEnded(Listed { page, gate });
                }
                ListingStep::Done(page) => return Scan::Listed(Listed { page, gate }),
                ListingStep::Overtaken => return Scan::Failed(ClusterError::Gated),
            }
        }
        Scan::Failed(error)
    }

    /// The metadata that a client's listing shows for an object that corruption makes unreadable.
    pub(super) fn placeholder(&self) -> Object {
        unknown_object(self.replica.dates().creation_us / 1000)
    }

    /// Repairs every suspect by reading it, in concurrent batches.
    async fn repair_suspects<V: Listable>(
        &self,
        span: &Span,
        mut listed: Listed<V>,
    ) -> Result<Listed<V>, ClusterError> {
        let suspects = listed.page.suspects.clone();
        let count = suspects.len();
        let reads = suspects.into_iter().map(|key| async move {
            let _permit = self.repair_permit(count).await;
            let target =
                Target { address: Address { placement: span.placement, key: key.clone() }, gate: span.gate.clone() };
            (key, self.read_row(&target, Fetch::Metadata).await)
        });
        let mut reads = futures_util::stream::iter(reads).buffer_unordered(REPAIR_BATCH_ROWS);
        while let Some((key, row)) = reads.next().await {
            let row = match row {
                Err(error @ ClusterError::Corrupt) if V::HAS_PLACEHOLDERS => {
                    listed_instead::<_, NodeRules>(V::of(Row::Object(self.placeholder())).ok_or(error)?)
                }
                row => row?.accepted.and_then(|accepted| map_accepted(accepted, V::of)),
            };
            listed.page.resolve_suspect(&key, row);
        }
        drop(reads);
        Ok(listed)
    }
}

/// Appends the page of a shard to that of the shards before it.
fn append_page<V>(earlier_pages: Option<Listed<V>>, mut next_page: Listed<V>) -> Listed<V> {
    if let Some(mut earlier_pages) = earlier_pages {
        next_page.page.rows.append(&mut earlier_pages.page.rows);
        next_page.page.suspects.append(&mut earlier_pages.page.suspects);
        next_page.gate = next_page.gate.combined(earlier_pages.gate);
    }
    next_page
}
