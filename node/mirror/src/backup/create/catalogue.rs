//! Merges sorted listings with the catalogue of the previous snapshot, which is the *base*.
//!
//! Only one range of the base is in memory at a time. A range whose listing has the same digest is reused unread.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest;
use futures_util::{FutureExt, StreamExt, stream};
use trellis_env::Boxed;
use trellis_locks::Mutex;
use trellis_s3api::object::hex;

use crate::backup::Backup;
use crate::backup::entry::{Details, Record, ranges};
use crate::backup::repository::{Label, Run, Segment, Snapshot, Summary};
use crate::error::{Error, Result};

/// The JSON size of a new range. A range is split at twice this size, and joins the next one below a quarter of it.
/// The small value in tests gives a few objects many ranges.
const RANGE_BYTES: usize = if cfg!(test) { 2 << 10 } else { 2 << 20 };
/// The size from which a range continues in another segment.
const SEGMENT_BYTES: usize = 2 * RANGE_BYTES;
/// The size of the listed records that are completed together.
const BATCH_BYTES: usize = RANGE_BYTES / 8;
/// The interval between checkpoints doubles from the minimum to the maximum. Tests count files, so they start late.
const CHECKPOINT_MIN: Duration = Duration::from_secs(if cfg!(test) { 300 } else { 15 });
const CHECKPOINT_MAX: Duration = Duration::from_secs(5 * 60);

/// The objects or the items of a bucket.
pub(super) trait Listing {
    type Record: Record;

    /// The records at the next position, as far as the listing shows them. There is at least one.
    async fn next_group(&mut self) -> Result<Option<Vec<Self::Record>>>;

    /// Reads the rest of the listed records, unless the base has it. The result is empty if they no longer exist.
    /// Records that are expensive to read again are also added to `partial` as soon as they are stored.
    fn complete(
        &self,
        listed: Vec<Self::Record>,
        base: Vec<Self::Record>,
        partial: PartialGroups<Self::Record>,
    ) -> Boxed<'static, Result<Vec<Self::Record>>>;

    /// Counts the records of a range that is reused unread.
    fn count_unchanged(&self, _records: u64) {}
}

/// The catalogue of the new snapshot.
pub(super) struct Catalogue<'a> {
    backup: &'a Backup,
    pub(super) run: Run,
    summary: Summary,
    segments: Vec<Segment>,
    /// The ranges of the base that have not been merged yet, by bucket and kind.
    base: BTreeMap<(String, String), VecDeque<Vec<Segment>>>,
    checkpoint_interval: Duration,
    /// The monotonic time of the next checkpoint.
    checkpoint_due: Duration,
}

/// Records by their position.
type Groups<R> = BTreeMap<String, Vec<R>>;

/// The finished records of groups that are still being completed, which a checkpoint includes.
pub(super) type PartialGroups<R> = Arc<Mutex<Groups<R>>>;

/// The state of one listing's merge.
struct Window<L: Listing> {
    bucket: String,
    listing: L,
    /// A group that has been listed, but belongs to a later range.
    lookahead: Option<Vec<L::Record>>,
    /// The rest of the current range of the base.
    old: Groups<L::Record>,
    /// The complete records that are in no segment yet, and their JSON size.
    new: Groups<L::Record>,
    new_bytes: usize,
    partial: PartialGroups<L::Record>,
}

impl<L: Listing> Window<L> {
    /// Lists groups before the position `end`, until `is_enough` returns true for one.
    async fn list(
        &mut self,
        end: Option<&String>,
        mut is_enough: impl FnMut(&[L::Record]) -> bool,
    ) -> Result<Vec<Vec<L::Record>>> {
        let mut groups = Vec::new();
        loop {
            if self.lookahead.is_none() {
                self.lookahead = self.listing.next_group().await?;
            }
            let Some(group) = self.lookahead.take_if(|group| end.is_none_or(|end| group[0].position() < *end)) else {
                return Ok(groups);
            };
            let is_last = is_enough(&group);
            groups.push(group);
            if is_last {
                return Ok(groups);
            }
        }
    }

    /// Removes the first complete records, of about this size.
    fn take(&mut self, bytes: usize) -> Vec<L::Record> {
        let mut records = Vec::new();
        let rest = self.new_bytes.saturating_sub(bytes);
        while self.new_bytes > rest
            && let Some((_, group)) = self.new.pop_first()
        {
            self.new_bytes -= json_bytes(&group);
            records.extend(group);
        }
        records
    }

    /// The newest known records at each position.
    fn overlay(&self) -> Vec<L::Record> {
        let mut groups = self.old.clone();
        for (position, finished) in self.partial.lock().iter() {
            let ids: BTreeSet<&str> = finished.iter().map(Record::id).collect();
            let group = groups.entry(position.clone()).or_default();
            group.retain(|record| !ids.contains(record.id()));
            group.extend_from_slice(finished);
        }
        groups.extend(self.new.clone());
        groups.into_values().flatten().collect()
    }
}

impl<'a> Catalogue<'a> {
    pub(super) fn new(backup: &'a Backup, run: Run, summary: Summary, previous: Option<Snapshot>) -> Catalogue<'a> {
        let mut base = BTreeMap::<_, VecDeque<_>>::new();
        for range in ranges(&previous.unwrap_or_default().segments) {
            let label = &range[0].label;
            base.entry((label.bucket.clone(), label.kind.clone())).or_default().push_back(range.to_vec());
        }
        Catalogue {
            backup,
            run,
            summary,
            segments: Vec::new(),
            base,
            checkpoint_interval: CHECKPOINT_MIN,
            checkpoint_due: backup.session.env.clock.monotonic() + CHECKPOINT_MIN,
        }
    }

    /// Adds a listing. After an error, the catalogue holds the work so far, and is valid only as a base for this bucket.
    pub(super) async fn merge<L: Listing>(&mut self, bucket: &str, listing: L) -> Result<()> {
        let mut window = Window {
            bucket: bucket.to_owned(),
            listing,
            lookahead: None,
            old: Groups::new(),
            new: Groups::new(),
            new_bytes: 0,
            partial: PartialGroups::default(),
        };
        let mut result = Ok(true);
        while matches!(result, Ok(true)) {
            result = self.merge_range(&mut window).await;
            // An unchanged range waits for nothing, and would block the progress display and signals.
            tokio::task::yield_now().await;
        }
        // These segments can become part of a snapshot, which must not use a damaged pack.
        let mut rest = window.overlay();
        rest.retain(|record| self.run.can_reuse_body(&record.extents()));
        let segments = self.write(bucket, &rest).await?;
        self.segments.extend(segments);
        result.map(drop)
    }

    /// Merges the next range of the base with all listed positions before the following one. Returns whether one follows.
    async fn merge_range<L: Listing>(&mut self, window: &mut Window<L>) -> Result<bool> {
        let backup = self.backup;
        let session = &backup.session;
        let table = (window.bucket.clone(), L::Record::KIND.to_owned());
        if window.new_bytes >= RANGE_BYTES / 4 {
            self.flush(window, usize::MAX).await?;
        }
        let remaining = self.base.entry(table).or_default();
        let range = remaining.front().cloned().unwrap_or_default();
        let end = remaining.get(1).map(|next| next[0].label.first.clone());
        let (base_count, base_bytes) = totals(&range);
        let mut count = 0;
        let mut bytes = 0;
        let exceeds_base = |group: &[L::Record]| {
            count += group.len() as u64;
            bytes += group.iter().map(Record::size).sum::<u64>();
            count > base_count || bytes > base_bytes
        };
        let mut batch = session.unless_stopped(window.list(end.as_ref(), exceeds_base)).await?;
        // Equal totals also show that the batch is the entire listing of the range.
        let may_reuse = (count, bytes) == (base_count, base_bytes)
            && window.new.is_empty()
            && range.iter().all(|segment| self.run.can_reuse(segment));
        let has_digest = |digest: String| range.iter().all(|segment| segment.label.digest == digest);
        if may_reuse && listing_digest(batch.iter().flatten()).is_some_and(has_digest) {
            remaining.pop_front();
            self.segments.extend(range);
            window.listing.count_unchanged(count);
            session.progress().done += count;
            return Ok(end.is_some());
        }

        window.old = session.unless_stopped(read_base(backup, &range)).await?;
        remaining.pop_front();
        while let Some(last) = batch.last().map(|group| group[0].position()) {
            self.complete(window, batch).await?;
            // Without change tokens, only the attributes show that nothing has changed.
            let is_entire = window.old.values().map(Vec::len).sum::<usize>() as u64 == base_count;
            if may_reuse && is_entire && window.new == window.old {
                (window.new, window.new_bytes) = (Groups::new(), 0);
                self.segments.extend(range);
                break;
            }
            window.old.retain(|position, _| *position > last);
            while window.new_bytes > 2 * RANGE_BYTES {
                self.flush(window, RANGE_BYTES).await?;
            }
            let mut bytes = 0;
            let is_full = |group: &[L::Record]| {
                bytes += json_bytes(group);
                bytes >= BATCH_BYTES
            };
            batch = session.unless_stopped(window.list(end.as_ref(), is_full)).await?;
        }
        window.old.clear();
        Ok(end.is_some())
    }

    /// Completes listed groups concurrently, and writes the checkpoints that become due.
    async fn complete<L: Listing>(&mut self, window: &mut Window<L>, batch: Vec<Vec<L::Record>>) -> Result<()> {
        let backup = self.backup;
        let session = &backup.session;
        let env = &backup.session.env;
        let mut waiting = batch.into_iter();
        let mut running = stream::FuturesUnordered::new();
        loop {
            while running.len() < session.options.concurrency as usize
                && let Some(listed) = waiting.next()
            {
                let position = listed[0].position();
                let count = listed.len() as u64;
                let base = window.old.get(&position).cloned().unwrap_or_default();
                running.push(
                    window
                        .listing
                        .complete(listed, base, Arc::clone(&window.partial))
                        .map(move |result| (position, count, result)),
                );
            }
            let limit = self.checkpoint_due.saturating_sub(env.clock.monotonic());
            let next = env.timeout(limit, running.next()).map(Ok);
            match session.unless_stopped(next).await? {
                Ok(Some((position, count, result))) => {
                    let group = result?;
                    window.partial.lock().remove(&position);
                    session.progress().done += count;
                    if !group.is_empty() {
                        window.new_bytes += json_bytes(&group);
                        window.new.insert(position, group);
                    }
                }
                Ok(None) => return Ok(()),
                Err(_) => {}
            }
            if limit.is_zero() {
                let segments = self.write(&window.bucket, &window.overlay()).await?;
                self.checkpoint(segments).await?;
            }
        }
    }

    async fn flush<L: Listing>(&mut self, window: &mut Window<L>, bytes: usize) -> Result<()> {
        let records = window.take(bytes);
        let segments = self.write(&window.bucket, &records).await?;
        self.segments.extend(segments);
        Ok(())
    }

    /// Writes records as one range.
    async fn write<R: Record>(&self, bucket: &str, records: &[R]) -> Result<Vec<Segment>> {
        let digest = listing_digest(records.iter()).unwrap_or_default();
        let mut segments = Vec::new();
        let mut start = 0;
        let mut bytes = 0;
        for (index, record) in records.iter().enumerate() {
            bytes += json_bytes(std::slice::from_ref(record));
            if bytes < SEGMENT_BYTES && index + 1 < records.len() {
                continue;
            }
            let chunk = &records[start..=index];
            let label = Label {
                bucket: bucket.to_owned(),
                kind: R::KIND.to_owned(),
                first: records[0].position(),
                last: records[records.len() - 1].position(),
                digest: digest.clone(),
                objects: chunk.len() as u64,
                bytes: chunk.iter().map(|record| record.size()).sum(),
            };
            let extents: Vec<_> = chunk.iter().flat_map(|record| record.extents()).collect();
            segments.push(self.run.segment(label, chunk, &extents).await?);
            (start, bytes) = (index + 1, 0);
        }
        Ok(segments)
    }

    /// Saves a base for the next run: the finished segments, those of the current range, and the rest of this run's base.
    pub(super) async fn checkpoint(&mut self, current: Vec<Segment>) -> Result<()> {
        let rest = self.base.values().flatten().flatten().cloned();
        let snapshot = Snapshot {
            summary: self.summary.clone(),
            segments: self.segments.iter().cloned().chain(current).chain(rest).collect(),
            ..Snapshot::default()
        };
        self.run.checkpoint(&snapshot).await?;
        self.checkpoint_interval = CHECKPOINT_MAX.min(2 * self.checkpoint_interval);
        self.checkpoint_due = self.backup.session.env.clock.monotonic() + self.checkpoint_interval;
        Ok(())
    }

    /// Keeps the base of a bucket that could not be read, so that the next run does not have to copy all of it again.
    pub(super) fn keep_base(&mut self, bucket: &str) {
        for (_, remaining) in self.base.iter_mut().filter(|((name, _), _)| name == bucket) {
            let is_reusable = |range: &Vec<Segment>| range.iter().all(|segment| self.run.can_reuse(segment));
            self.segments.extend(remaining.drain(..).filter(is_reusable).flatten());
        }
    }

    pub(super) async fn finish(self, details: &Details, failures: u64) -> Result<Summary> {
        let is_stored = |name: &String| details.buckets.get(name).is_some_and(|bucket| bucket.error.is_none());
        let (objects, bytes) = totals(self.segments.iter().filter(|segment| is_stored(&segment.label.bucket)));
        let buckets = details.buckets.keys().filter(|name| is_stored(name)).count() as u64;
        let snapshot = Snapshot {
            summary: Summary { buckets, objects, bytes, failures, ..self.summary },
            details: serde_json::json!(details),
            segments: self.segments,
        };
        self.run.finish(snapshot).await
    }
}

/// Reads the records of a range. Their bodies can be in retired or damaged packs.
async fn read_base<R: Record>(backup: &Backup, range: &[Segment]) -> Result<Groups<R>> {
    let mut groups = Groups::<R>::new();
    for segment in range {
        let records: Vec<R> = match backup.repository.entries(segment).await {
            Ok(records) => records,
            Err(Error::Corrupt(_)) => {
                backup.note(
                    "The previous snapshot is damaged, so some objects were copied again. Run `trellis backup check`.",
                );
                continue;
            }
            Err(error) => return Err(Error::Unavailable(error.to_string())),
        };
        for record in records {
            groups.entry(record.position()).or_insert_with(|| Vec::with_capacity(1)).push(record);
        }
    }
    Ok(groups)
}

/// The number of records, and the size of their content.
fn totals<'a>(segments: impl IntoIterator<Item = &'a Segment>) -> (u64, u64) {
    let labels = segments.into_iter().map(|segment| &segment.label);
    labels.fold((0, 0), |(count, bytes), label| (count + label.objects, bytes + label.bytes))
}

/// `None` if a listing cannot show that these records are unchanged.
fn listing_digest<'a, R: Record>(records: impl Iterator<Item = &'a R>) -> Option<String> {
    let mut context = digest::Context::new(&digest::SHA256);
    for record in records {
        context.update(&record.fingerprint()?);
    }
    Some(hex(context.finish().as_ref()))
}

fn json_bytes<R: Record>(records: &[R]) -> usize {
    serde_json::to_vec(records).expect("maps have strings as keys").len()
}
