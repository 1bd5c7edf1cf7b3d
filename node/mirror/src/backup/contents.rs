//! Lists and finds the objects in snapshots. Only current objects count, because `--at` cannot select another version.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};

use serde::Serialize;

use super::entry::{Details, StoredVersion, is_in_path, ranges_with};
use super::repository::{Repository, RunId, Segment, Summary};
use super::restore::{Selector, choose};
use crate::error::{Error, Result};

/// An object, and the latest of the listed snapshots in which it is current.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ListedObject {
    pub bucket: String,
    pub key: String,
    pub modified_ms: u64,
    pub size: u64,
    pub etag: Box<str>,
    pub snapshot: RunId,
}

/// The objects in one or more snapshots, ordered by bucket, key and modification time.
///
/// It merges the catalogues, and holds one range of each in memory. A range that several snapshots share is read once.
pub struct Contents {
    /// The listed snapshots, newest first.
    pub snapshots: Vec<Summary>,
    pub notes: Vec<String>,
    /// The damaged files that have been found so far. Their objects are missing from the listing.
    pub problems: Vec<String>,
    repository: Repository,
    prefix: String,
    matching: Matching,
    /// The names of the first segments of the ranges that a cursor has.
    known_ranges: BTreeSet<String>,
    cursors: Vec<Cursor>,
    /// The next object of each cursor, with the cursor's index.
    heads: BinaryHeap<Reverse<(ListedObject, usize)>>,
}

/// Which of the keys that start with the prefix are listed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Matching {
    All,
    /// The key that equals the prefix, and the keys below it.
    Path,
    /// Only the key that equals the prefix.
    Exact,
}

/// The remaining objects of one snapshot.
struct Cursor {
    snapshot: RunId,
    objects: VecDeque<ListedObject>,
    ranges: VecDeque<Vec<Segment>>,
}

impl ListedObject {
    /// Whether both are the same object, in any snapshots. Version IDs are no criterion, because a restore changes them.
    fn is_same(&self, other: &ListedObject) -> bool {
        (&self.bucket, &self.key, self.modified_ms, self.size, &self.etag)
            == (&other.bucket, &other.key, other.modified_ms, other.size, &other.etag)
    }
}

impl Repository {
    /// Lists the objects with a prefix. Without a selector, it covers all snapshots, and without a bucket, all buckets.
    pub async fn contents(&self, selector: Option<&Selector>, bucket: Option<&str>, prefix: &str) -> Result<Contents> {
        let mut list = self.snapshots_with_reported_damage().await?;
        let mut contents = Contents::new(self, prefix, Matching::All);
        if let Some(selector) = selector {
            let now_ms = self.env().clock.wall_us() / 1000;
            let (id, note) = choose(&list, selector, now_ms).map_err(Error::Other)?;
            contents.notes.extend(note);
            list.snapshots.retain(|summary| summary.id == id);
        } else {
            contents.problems.extend(list.unreadable.into_iter().map(|(_, cause)| cause));
        }
        for Summary { id, .. } in list.snapshots.iter().filter(|summary| list.damaged.contains(&summary.id)) {
            contents.notes.push(format!(
                "Snapshot {id} is damaged, so some of its objects cannot be restored. Run `trellis backup check`."
            ));
        }
        for summary in list.snapshots.into_iter().rev() {
            contents.add(summary, bucket).await?;
        }
        Ok(contents)
    }

    /// The latest snapshot that has an object at or below this path. Damaged files are skipped.
    pub(super) async fn last_snapshot_with(&self, bucket: &str, path: &str) -> Result<Option<Summary>> {
        let snapshots = self.snapshots().await?.snapshots;
        Contents::new(self, path, Matching::Path).last_match(snapshots, bucket).await
    }

    /// The latest snapshot before `later` that has an object with exactly this key. It reads at most one range of each.
    pub(super) async fn last_snapshot_with_key(
        &self,
        bucket: &str,
        key: &str,
        later: RunId,
    ) -> Result<Option<Summary>> {
        let mut snapshots = self.snapshots().await?.snapshots;
        snapshots.retain(|summary| summary.id < later);
        Contents::new(self, key, Matching::Exact).last_match(snapshots, bucket).await
    }
}

impl Contents {
    fn new(repository: &Repository, prefix: &str, matching: Matching) -> Contents {
        Contents {
            snapshots: Vec::new(),
            notes: Vec::new(),
            problems: Vec::new(),
            repository: repository.clone(),
            prefix: prefix.to_owned(),
            matching,
            known_ranges: BTreeSet::new(),
            cursors: Vec::new(),
            heads: BinaryHeap::new(),
        }
    }

    /// The next object; `None` at the end.
    pub async fn next_object(&mut self) -> Result<Option<ListedObject>> {
        let mut latest: Option<ListedObject> = None;
        // The copies of an object are adjacent, and ordered by their snapshots.
        while let Some(Reverse((head, _))) = self.heads.peek()
            && latest.as_ref().is_none_or(|latest| latest.is_same(head))
            && let Some(Reverse((object, index))) = self.heads.pop()
        {
            latest = Some(object);
            self.advance(index).await?;
        }
        Ok(latest)
    }

    /// The last of these snapshots that has an object to list.
    async fn last_match(mut self, snapshots: Vec<Summary>, bucket: &str) -> Result<Option<Summary>> {
        for summary in snapshots.into_iter().rev() {
            self.add(summary, Some(bucket)).await?;
            if !self.heads.is_empty() {
                return Ok(self.snapshots.pop());
            }
        }
        Ok(None)
    }

    fn matches(&self, key: &str) -> bool {
        match self.matching {
            Matching::All => key.starts_with(&self.prefix),
            Matching::Path => is_in_path(key, &self.prefix),
            Matching::Exact => key == self.prefix,
        }
    }

    /// Adds a snapshot. It must be older than the earlier ones, because the ranges that it shares with them are skipped.
    async fn add(&mut self, summary: Summary, bucket: Option<&str>) -> Result<()> {
        let snapshot = match self.repository.snapshot(summary.id).await {
            Err(Error::Corrupt(cause)) => return self.report_damage(summary.id, cause).await,
            snapshot => snapshot?,
        };
        let mut ranges = VecDeque::new();
        for (name, stored) in Details::parse(&snapshot)?.buckets {
            if stored.error.is_some() || bucket.is_some_and(|bucket| bucket != name) {
                continue;
            }
            for range in ranges_with::<StoredVersion>(&snapshot.segments, &name, &self.prefix) {
                let is_after_key = self.matching == Matching::Exact && *range[0].label.first > *self.prefix;
                if !is_after_key && self.known_ranges.insert(range[0].name()) {
                    ranges.push_back(range.iter().map(Segment::without_packs).collect());
                }
            }
        }
        self.cursors.push(Cursor { snapshot: summary.id, objects: VecDeque::new(), ranges });
        self.snapshots.push(summary);
        self.advance(self.cursors.len() - 1).await
    }

    /// Moves the next object of a cursor to the heads.
    async fn advance(&mut self, index: usize) -> Result<()> {
        while self.cursors[index].objects.is_empty()
            && let Some(range) = self.cursors[index].ranges.pop_front()
        {
            let snapshot = self.cursors[index].snapshot;
            self.cursors[index].objects = Box::pin(self.read(snapshot, &range)).await?;
        }
        let next = self.cursors[index].objects.pop_front();
        self.heads.extend(next.map(|object| Reverse((object, index))));
        Ok(())
    }

    /// The objects of a range that have the prefix, and that the backup could read.
    async fn read(&mut self, snapshot: RunId, range: &[Segment]) -> Result<VecDeque<ListedObject>> {
        let mut versions: Vec<StoredVersion> = Vec::new();
        for segment in range {
            match self.repository.entries(segment).await {
                Ok(entries) => versions.extend(entries),
                Err(Error::Corrupt(cause)) => self.report_damage(snapshot, cause).await?,
                Err(error) => return Err(error),
            }
        }
        let current_object = |history: &[StoredVersion]| {
            let current = history.last()?;
            let etag = current.etag.as_ref()?;
            (current.error.is_none() && self.matches(&current.key)).then(|| ListedObject {
                bucket: range[0].label.bucket.clone(),
                key: current.key.clone(),
                modified_ms: current.modified_ms,
                size: current.size,
                etag: etag.clone(),
                snapshot,
            })
        };
        Ok(versions.chunk_by(|a, b| a.key == b.key).filter_map(current_object).collect())
    }

    async fn report_damage(&mut self, snapshot: RunId, cause: String) -> Result<()> {
        let problem = if self.repository.is_pruned(snapshot).await? {
            format!("a prune has deleted snapshot {snapshot} during the listing")
        } else {
            cause
        };
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
        Ok(())
    }
}
