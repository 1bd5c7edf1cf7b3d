//! Point-in-time restore: makes the objects of an earlier time current again, one page of keys per request.
//!
//! A restore only adds versions and delete markers, so it is safe to interrupt, and a later restore can undo it. It
//! keeps no state on the node. Keys that are already restored are recognised by comparing their versions.

mod ambiguity;
pub mod cursor;
mod history;
mod report;

use std::ops::Bound;
use std::time::Duration;

use futures_util::future::{ready, try_join};
use futures_util::{StreamExt, stream};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::Lock;
use trellis_s3api::object::version::VERSION_ID;
use trellis_s3api::object::{Etag, KEY_MAX_BYTES, ObjectInfo, Timestamp};
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::lifecycle::{Lifecycle, Subject};
use trellis_s3api::store::annotations::{ANNOTATIONS_MAX, AnnotationName, AnnotationScan};
use trellis_s3api::store::versions::{DeleteObject, ListedVersion, VersionBound};
use trellis_s3api::store::{HeadObject, ObjectAddress, ObjectStore, Origin};
use trellis_s3api::tags::Tags;

use crate::ClusterStore;
use crate::buckets::versioning::VersionedBucket;
use crate::common::support::CoordinatorExt;
pub use ambiguity::{AmbiguousVersion, restore_timestamp};
use cursor::Cursor;
use history::KeyHistory;
use report::Change;
pub use report::{RestoreExpiry, RestoreFailure, RestoreGroup, RestorePage, RestoreRequest, RestoreTotals};

/// The number of keys that are compared and written concurrently.
const CONCURRENT_KEYS: usize = 32;
/// A page starts no further key after this time, so that it ends before the client's timeout even if replicas are slow.
const PAGE_TIME_LIMIT: Duration = Duration::from_secs(2);
/// The maximum number of versions in a page.
const PAGE_VERSIONS: usize = 1000;

impl ClusterStore {
    /// Restores, or only previews, one page of keys. A key that fails is reported in the page and does not stop the
    /// others.
    pub async fn restore_page(&self, bucket: &BucketInfo, request: &RestoreRequest) -> Result<RestorePage, StoreError> {
        self.restore_page_of(bucket, request, PAGE_VERSIONS).await
    }

    /// Like [`Self::restore_page`], with at most `page_versions` versions in the page.
    #[boxed]
    pub async fn restore_page_of(
        &self,
        bucket: &BucketInfo,
        request: &RestoreRequest,
        page_versions: usize,
    ) -> Result<RestorePage, StoreError> {
        let now = Timestamp::from_ms(self.coordinator.now_ms());
        let Cursor { started, from } = match &request.cursor {
            Some(text) => Cursor::parse(text)?,
            None => Cursor::first(now),
        };
        if request.to_ms > started.ms() {
            let message = "the time to restore to is in the future; specify a time in the past";
            return Err(StoreError::InvalidRequest(message.to_owned()));
        }
        if request.prefix.len() > KEY_MAX_BYTES {
            let message = format!("the prefix is longer than a key can be ({KEY_MAX_BYTES} bytes)");
            return Err(StoreError::InvalidRequest(message));
        }
        require_enabled(bucket, self.buckets.versioning_uncached(bucket).await?)?;
        let settings = self.buckets.settings_uncached(bucket).await?;
        let restore = Restore {
            store: self,
            bucket,
            request,
            started,
            lifecycle: settings.get(Setting::Lifecycle).and_then(Lifecycle::parse),
        };
        restore.page(from, page_versions).await
    }
}

/// Fails unless versioning is enabled. While it is suspended, a write would replace the null version.
fn require_enabled(bucket: &BucketInfo, state: Option<VersionedBucket>) -> Result<(), StoreError> {
    let name = &bucket.name;
    let enable = format!("`trellis bucket versioning {name} enable`");
    Err(StoreError::InvalidBucketState(match state {
        Some(state) if !state.is_suspended() => return Ok(()),
        Some(_) => format!(
            "versioning is suspended in bucket {name}, so a restore would overwrite objects permanently; run {enable} first"
        ),
        None => format!(
            "bucket {name} has never had versioning, so it has no earlier versions; to keep them from now on, run {enable}"
        ),
    }))
}

/// Why a key was not restored.
enum KeyFailure {
    /// A client wrote or deleted the key after the restore started.
    Modified,
    Store(StoreError),
}

impl From<StoreError> for KeyFailure {
    fn from(error: StoreError) -> Self {
        // `NoSuchKey` is the result of `If-Match` on a deleted key.
        if matches!(error, StoreError::PreconditionFailed | StoreError::NoSuchKey) {
            KeyFailure::Modified
        } else {
            KeyFailure::Store(error)
        }
    }
}

/// One request of a restore.
struct Restore<'a> {
    store: &'a ClusterStore,
    bucket: &'a BucketInfo,
    request: &'a RestoreRequest,
    /// The time of the first request.
    started: Timestamp,
    lifecycle: Option<Lifecycle>,
}

/// The effect of a restore on one key.
struct Outcome {
    change: Change,
    bytes: u64,
    expiry: Option<RestoreExpiry>,
}

impl Restore<'_> {
    async fn page(&self, from: VersionBound, limit: usize) -> Result<RestorePage, StoreError> {
        let prefix = &self.request.prefix;
        let restore_time = Timestamp::from_ms(self.request.to_ms);
        let mut ambiguous = Vec::new();
        let listing = history::scan(self.store, self.bucket, prefix, from, restore_time, limit, &mut ambiguous).await?;
        ambiguity::condense(&mut ambiguous);
        // The keys of earlier pages have no write in that second, so they are correct for any time within it.
        if !self.request.dry_run
            && let Some(message) = ambiguity::explain(&ambiguous)
        {
            return Err(StoreError::InvalidRequest(message));
        }
        let keys = &listing.entries;

        let clock = &self.store.coordinator.env.clock;
        let deadline = clock.monotonic() + PAGE_TIME_LIMIT;
        let outcomes: Vec<_> = stream::iter(0..keys.len())
            .take_while(|index| ready(*index == 0 || clock.monotonic() < deadline))
            .map(|index| self.restore_key(&keys[index]))
            .buffered(CONCURRENT_KEYS)
            .collect()
            .await;

        let next = match keys.get(outcomes.len()) {
            Some(skipped) => Some(VersionBound::Key(Bound::Included(skipped.current.key.to_string()))),
            None => listing.resume,
        };
        let started = self.started;
        let mut page =
            RestorePage { cursor: next.map(|from| Cursor { started, from }.to_string()), ..RestorePage::default() };
        page.totals.ambiguous = ambiguous;
        for (history, outcome) in keys.iter().zip(outcomes) {
            let key = &history.current.key;
            match outcome {
                Ok(Some(Outcome { change, bytes, expiry })) => {
                    page.totals.record(change, key, bytes);
                    if let Some(expiry) = expiry {
                        page.totals.record_expiry(expiry);
                    }
                }
                Ok(None) => {}
                Err(KeyFailure::Modified) => page.failures.push(RestoreFailure::modified(key)),
                Err(KeyFailure::Store(error)) => page.failures.push(RestoreFailure::new(key, &error)),
            }
        }
        Ok(page)
    }

    /// Restores one key. Returns `None` if the key had no object at the earlier time and has none now.
    async fn restore_key(&self, history: &KeyHistory) -> Result<Option<Outcome>, KeyFailure> {
        let KeyHistory { current, earlier, .. } = history;
        let now = || Timestamp::from_ms(self.store.coordinator.now_ms());
        if history.is_unknown() {
            return Ok(Some(Outcome {
                change: Change::NoHistory,
                bytes: current.object.as_ref().map_or(0, |object| object.size),
                expiry: self.expiry(current, current.modified, now()).await,
            }));
        }
        let source = earlier.as_ref().filter(|earlier| earlier.object.is_some());
        let (change, object) = match (&current.object, source.and_then(|source| source.object.as_ref())) {
            (None, None) => return Ok(None),
            (None, Some(old)) => (Change::Undelete, old),
            (Some(new), None) if self.request.keep_newer => (Change::Keep, new),
            (Some(new), None) => (Change::Hide, new),
            (Some(_), Some(old)) if self.is_restored(history).await? => (Change::Unchanged, old),
            (Some(_), Some(old)) => (Change::RollBack, old),
        };
        if !self.request.dry_run && !matches!(change, Change::Keep | Change::Unchanged) {
            self.write(current, source).await?;
        }
        let now = now();
        let expiry = match (change, source) {
            (Change::Keep | Change::NoHistory | Change::Unchanged, _) => {
                self.expiry(current, current.modified, now).await
            }
            (Change::RollBack | Change::Undelete, Some(source)) => self.expiry(source, now, now).await,
            (Change::Hide, _) | (_, None) => None,
        };
        let bytes = object.size;
        Ok(Some(Outcome { change, bytes, expiry }))
    }

    /// The rule that will expire a current object with the content and tags of `version`, if it was written at
    /// `modified`.
    async fn expiry(&self, version: &ListedVersion, modified: Timestamp, now: Timestamp) -> Option<RestoreExpiry> {
        let lifecycle = self.lifecycle.as_ref()?;
        // The result is only a warning and must not keep a key from being restored. If this read fails, rules that
        // filter by tags are skipped.
        let head = HeadObject::new(self.address(version));
        let info = if lifecycle.needs_tags() { self.store.head_object(head).await.result.ok() } else { None };
        let subject = Subject::Object {
            key: version.key.as_str(),
            size: version.object.as_ref()?.size,
            modified,
            tags: &info.map(|info| Tags::from_metadata(&info.metadata)).unwrap_or_default(),
        };
        let (time, rule) = lifecycle.expiration_time(subject, self.store.lifecycle.day_ms)?;
        Some(RestoreExpiry { rule: rule.id.clone(), objects: 1, first_ms: time.max(now).ms() })
    }

    /// Replaces `current` with a copy of `source`, or else with a delete marker.
    async fn write(&self, current: &ListedVersion, source: Option<&ListedVersion>) -> Result<(), KeyFailure> {
        let Restore { store, bucket, .. } = *self;
        // The modification time reveals a client's write before the listing, and the write condition one after it.
        if current.modified > self.started {
            return Err(KeyFailure::Modified);
        }
        let etag = current.object.as_ref().map(|object| object.etag.clone());
        let condition = etag.map_or_else(WriteCondition::create, WriteCondition::replace);
        require_enabled(bucket, store.buckets.versioning(bucket).await?)?;
        let origin = Origin::new(bucket.owner.clone());
        match source.map(|source| self.address(source)) {
            Some(source) => drop(store.restore_version(&origin, source, condition).await?),
            None => {
                let delete = DeleteObject::current(condition);
                store.delete_object(&origin, bucket, &current.key, delete).await?;
            }
        }
        Ok(())
    }

    /// Whether the current version is the earlier one, or a copy of it. An equal ETag is not enough: an object that is
    /// copied onto itself can get other metadata or another encryption key.
    async fn is_restored(&self, history: &KeyHistory) -> Result<bool, StoreError> {
        let (current, Some(earlier)) = (&history.current, &history.earlier) else {
            return Ok(false);
        };
        if current.version == earlier.version {
            return Ok(true);
        }
        let [current_etag, earlier_etag] =
            [current, earlier].map(|version| version.object.as_ref().map(|object| &object.etag));
        if current_etag != earlier_etag {
            return Ok(false);
        }
        let (current_contents, earlier_contents) =
            try_join(self.contents(self.address(current)), self.contents(self.address(earlier))).await?;
        Ok(current_contents == earlier_contents)
    }

    fn address<'v>(&'v self, entry: &'v ListedVersion) -> ObjectAddress<'v> {
        ObjectAddress::by_id(self.bucket, &entry.key, &entry.version)
    }

    /// Everything that a restored version has in common with its source.
    async fn contents(
        &self,
        version: ObjectAddress<'_>,
    ) -> Result<(ObjectInfo, Vec<(AnnotationName, Etag)>), StoreError> {
        let head = HeadObject::new(version).with_checksums(None);
        let mut info = self.store.head_object(head).await.result?;
        info.modified = Timestamp::from_ms(0);
        info.metadata.internal.remove(VERSION_ID);
        Lock::take_from(&mut info.metadata);

        let mut annotations = Vec::new();
        let mut after = None;
        loop {
            let scan = AnnotationScan { prefix: String::new(), after, limit: ANNOTATIONS_MAX };
            let page = self.store.list_annotations(version, scan).await?;
            annotations.extend(page.entries.into_iter().map(|entry| (entry.name, entry.info.etag)));
            after = page.resume;
            if after.is_none() {
                return Ok((info, annotations));
            }
        }
    }
}
