//! Skips runs of tombstones ([`trellis_spec::listing::Skip`]), in listings and in the search for the newest version of a
//! key.
//!
//! Replicas cache the runs that they have read, even for a request that is abandoned, so a request that reaches its
//! deadline leaves less work for the next one.
//!
//! It is *joint* while its rows move to another shard. In a versioned bucket, each key has one row per version, and a
//! *current row* with a copy of the newest one.

use std::time::Duration;

use futures_util::future::{join_all, join3};
use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::listing::{Skip, SkipStep};
use trellis_spec::machine::Machine;
use trellis_spec::peer::{Call, CallReply, KeyRange};
use trellis_spec::register::Fetch;
use trellis_spec::row::{BucketId, Placement, RowKey, VersionedKey, successor};
use trellis_spec::shard::{object_key_of, relocate};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::skip::{Position, Runs};
use trellis_spec::version::{RowId, VersionId};

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Spread};
use crate::coordinator::versions::{KeyCommand, KeyOutcome};
use crate::replica::cells::summary::Span;
use crate::replica::fencing::CORRUPT_ROW;
use crate::replica::versions::after_version;

/// The maximum number of tombstones that one round trip skips. A replica that has to read them takes about a second.
const SKIPPED_MAX: u64 = 1 << 20;

/// How far a range has been skipped.
struct Skipped {
    /// The first key that was not skipped, which is the end of the range if there is none.
    to: RowKey,
    /// False if the replicas differ on some row within a page after that key.
    is_end_of_run: bool,
}

impl Coordinator {
    /// The key after the tombstones at the start of the range, as far as a majority has the same ones. Returns `None`
    /// if no majority responds; the caller can still read pages.
    pub async fn skip_deleted(&self, span: &Span) -> Option<RowKey> {
        let place = self.place_row(&span.placement, &span.from, Spread::Majorities);
        // Digests cover the stored keys, which contain the shard's ID, so the two shards of a joint place never agree.
        if place.is_joint() {
            return None;
        }
        Some(self.skip_at(&place, span).await?.to)
    }

    /// The position after the deleted versions that follow the start of a range, where `below` is the position within
    /// its first key. The inner `None` is the end of the range. Returns `None` if they cannot be skipped now.
    #[boxed]
    pub async fn skip_deleted_versions(&self, range: &KeyRange, below: Option<Stamp>) -> Option<Option<Position>> {
        let key = range.from.clone();
        let start = Position { key, below };
        let runs = self.runs_from(range, &start).await?;
        let mut null = None;
        if runs.nulls.as_ref() == Some(&start.key) {
            let read = KeyCommand::GetVersion(VersionId::Null, Fetch::Metadata);
            let Ok(KeyOutcome::Found(version)) = self.run_on_key(range, &start.key, read).await else {
                return None;
            };
            null = version.map(|version| version.stamp);
        }
        Some(runs.resume::<NodeRules>(&start, null))
    }

    /// Like [`Self::skip_deleted_versions`], for a listing of current versions.
    #[boxed]
    pub async fn skip_deleted_keys(&self, range: &KeyRange) -> Option<Option<RowKey>> {
        let key = range.from.clone();
        let below = None;
        let runs = self.runs_from(range, &Position { key, below }).await?;
        Some(runs.first_key::<NodeRules>().cloned())
    }

    /// Finds the runs of tombstones in the three tables of a versioned bucket.
    async fn runs_from(&self, range: &KeyRange, start: &Position) -> Option<Runs> {
        let bucket = range.bucket;
        let shard = range.shard;
        let key = start.key.clone();
        let first_version = match start.below {
            Some(below) => after_version(&VersionedKey { bucket, shard, key }, below),
            None => bucket.versions_from(&key),
        };
        let run = |table: fn(BucketId, &[u8]) -> RowKey, from: RowKey| async move {
            let span = Span {
                placement: Placement::Index(bucket, shard),
                from,
                to: successor(&table(bucket, &range.prefix))?,
                limit: self.limits.scan_max_rows.min(range.limit as usize),
                gate: None,
            };
            Some(match self.skip_deleted(&span).await? {
                end if end == span.to => None,
                end if end == span.from => Some(start.clone()),
                end => Some(position_of(&end)),
            })
        };
        let (versions, nulls, currents) = join3(
            run(BucketId::versions_from, first_version),
            run(BucketId::objects_from, bucket.objects_from(&start.key)),
            run(BucketId::currents_from, bucket.currents_from(&start.key)),
        )
        .await;
        Some(Runs { versions: versions?, nulls: nulls?.map(|end| end.key), currents: currents?.map(|end| end.key) })
    }

    /// The arguments of [`Operation::skip`](trellis_spec::version::Operation::skip), for a search that has reached the
    /// versions below `below`. The result only guides a repair, so each shard of a joint place is queried separately.
    #[boxed]
    pub(in crate::coordinator) async fn skip_in_key(&self, key: &VersionedKey, below: Stamp) -> (Stamp, bool) {
        let span = self.span(key.placement(), after_version(key, below), after_version(key, Stamp::ZERO));
        let places = self.separate_shards(self.place_key(key.bucket, &key.key, Spread::Majorities));
        let shards = join_all(places.iter().map(|place| self.skip_at(place, &span))).await;
        let shards: Option<Vec<Skipped>> = shards.into_iter().collect();
        let Some(skipped) = shards.and_then(|shards| shards.into_iter().min_by(|a, b| a.to.cmp(&b.to))) else {
            return (below, true);
        };
        let end =
            if skipped.to == span.to { Position::at(RowKey::new(), Stamp::ZERO) } else { position_of(&skipped.to) };
        (end.below.unwrap_or(below), skipped.is_end_of_run)
    }

    /// Skips the tombstones at the start of a range. If the replicas differ, a binary search gets to within a page of
    /// the first difference.
    async fn skip_at(&self, place: &Place, span: &Span) -> Option<Skipped> {
        let end = place.row_end(&span.from, &span.to).unwrap_or_else(|| span.to.clone());
        let deadline = Duration::from_millis(self.limits.request_deadline_ms);
        let mut from = span.from.clone();
        let mut limit = SKIPPED_MAX;
        let mut is_searching = false;
        while limit >= span.limit.max(1) as u64 {
            let step = self.env.timeout(deadline, self.query_run(place, &from, &end, limit));
            match step.await.ok()? {
                SkipStep::To(Some(key)) if is_searching => (from, limit) = (key, limit / 2),
                SkipStep::To(key) => {
                    let to = key.unwrap_or(end);
                    let is_end_of_run = true;
                    return Some(Skipped { to, is_end_of_run });
                }
                // A replica that has missed a deletion usually agrees on the tombstones before it.
                SkipStep::Differing { fewest } if fewest < limit => limit = fewest,
                SkipStep::Differing { .. } => (limit, is_searching) = (limit / 2, true),
                SkipStep::Wait => return None,
            }
        }
        let to = from;
        let is_end_of_run = false;
        Some(Skipped { to, is_end_of_run })
    }

    /// Queries the replicas once for the run of at most `limit` tombstones at the start of a range. If the first
    /// majority differs, the other replicas have until the straggler timeout to form one that agrees.
    async fn query_run(&self, place: &Place, from: &RowKey, to: &RowKey, limit: u64) -> SkipStep<RowKey> {
        let mut skip = Skip::<_, NodeRules>::new(place.sets.clone());
        let mut calls = FuturesUnordered::new();
        for node in self.nearest_first(place.sets.members()) {
            let from = from.clone();
            let to = to.clone();
            let pending_reply = self.call_member(place, node, Lane::Control, Call::Skip { from, to, limit });
            calls.push(async move { (node, pending_reply.await) });
        }
        // Pages get past a corrupt row, so the caller need not wait for a replica that may be offline.
        let mut has_met_corruption = false;
        let mut step = SkipStep::Wait;
        let mut stragglers = self.quorum_timer(place);
        loop {
            let received = tokio::select! {
                biased;
                received = calls.next() => received,
                () = &mut stragglers, if step != SkipStep::Wait || has_met_corruption => None,
            };
            let Some((node, (reply, body))) = received else {
                return step;
            };
            has_met_corruption |= body == CORRUPT_ROW;
            let CallReply::Deleted(mut deleted) = reply else {
                match self.redirect(place, from, &reply).await {
                    Some(_) => return SkipStep::Wait,
                    None => continue,
                }
            };
            if let Some((until, bucket)) = deleted.until.as_mut().zip(place.sharded_bucket()) {
                relocate(until, bucket);
            }
            step = skip.on((node, deleted));
            if matches!(step, SkipStep::To(_)) {
                return step;
            }
        }
    }
}

/// The position of a row in a listing of versions. `row` can also be the end of a shard.
fn position_of(row: &[u8]) -> Position {
    match VersionedKey::of_row(row, 0) {
        Some((key, RowId::Version(VersionId::Stamped(stamp)))) => Position::at(key.key, stamp),
        Some((_, RowId::Current | RowId::Version(VersionId::Null))) | None => {
            Position { key: object_key_of(row), below: None }
        }
    }
}
