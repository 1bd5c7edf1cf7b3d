//! Writes the packs, segments and records of one backup run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use trellis_locks::Mutex;
use trellis_spec::backup::Kind;

use super::format::encode;
use super::key::stored_bytes;
use super::names::{CATALOGUE, FileId, PACKS, RETIRED, record_name};
use super::{ATTEMPTS_MAX, Extent, Label, Repository, RunId, Segment, Snapshot, Summary};
use crate::error::{Error, Result};

pub(super) const PACK_MAX_BYTES: usize = 8 << 20;
/// Data of at least this size gets a separate pack, which is deleted with its object.
const SEPARATE_MIN_BYTES: usize = PACK_MAX_BYTES / 2;
const SMALL_BODY_MAX_BYTES: u64 = 1 << 20;
/// Each large body and each upload holds up to one pack in memory.
const LARGE_BODIES_MAX: usize = 6;
const UPLOADS_MAX: usize = 4;
/// A run that reuses more files of a bucket than this does not list them to find missing ones.
const LISTED_MAX_FILES: usize = 10_000;

/// The records whose segments and bodies a run may reuse.
#[derive(Default)]
pub(crate) struct Bases {
    /// The newest readable snapshot.
    pub(crate) snapshot: Option<Snapshot>,
    /// The newest checkpoint, unless a snapshot is newer.
    pub(crate) checkpoint: Option<Snapshot>,
}

/// A backup in progress.
#[derive(Clone)]
pub(crate) struct Run(Arc<State>);

struct State {
    repository: Repository,
    id: RunId,
    /// The files that the start record protects from prunes, and whether each is fit for reuse.
    reserved: BTreeMap<FileId, bool>,
    next_file: AtomicU32,
    checkpoints: AtomicU32,
    /// The pack that collects small bodies.
    shared_pack: Mutex<Option<(FileId, Vec<u8>)>>,
    large_bodies: Arc<Semaphore>,
    uploads: watch::Sender<Uploads>,
}

#[derive(Default)]
struct Uploads {
    in_flight: BTreeSet<FileId>,
    bytes: u64,
    /// The first error. No record is written after it.
    failure: Option<String>,
}

/// Stores one body. Dropping it leaves at most unreferenced packs.
pub(crate) struct BodyWriter {
    run: Run,
    /// The expected bytes that are not in `extents` yet.
    remaining: u64,
    buffer: Vec<u8>,
    extents: Vec<Extent>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Repository {
    /// Announces a run, and reserves the files of its bases.
    pub(crate) async fn start(&self) -> Result<(Run, Bases)> {
        self.require_header()?;
        for _ in 0..ATTEMPTS_MAX {
            if let Some(started) = Box::pin(self.try_start()).await? {
                return Ok(started);
            }
        }
        Err(self.busy())
    }

    /// Returns `None` if a base was removed meanwhile.
    async fn try_start(&self) -> Result<Option<(Run, Bases)>> {
        let records = self.records().await?;
        // The catalogue also shows the runs whose snapshots were lost.
        let mut runs = self.inventory(&[CATALOGUE]).await?.runs();
        runs.extend(records.select(|_, _| true).pop().map(|(run, _)| run));
        let last = runs.last().map_or(0, |run| run.sequence);
        let id = RunId {
            sequence: last.saturating_add(1),
            nonce: self.env().random_u64() as u32,
        };
        let mut candidates: Vec<_> = records
            .snapshots()
            .into_iter()
            .map(|run| (run, Kind::Snapshot))
            .collect();
        candidates.extend(records.checkpoint());
        let (mut bases, mut used, mut start) = (Bases::default(), Vec::new(), Snapshot::default());
        while let Some(record) = candidates.pop().filter(|_| bases.snapshot.is_none()) {
            match self.listed_record(record).await? {
                None => return Ok(None),
                Some(Err(detail)) => self
                    .destination
                    .session
                    .note(&format!("{detail}; run `trellis backup check`")),
                Some(Ok(base)) => {
                    used.push(record);
                    start.segments.extend_from_slice(&base.segments);
                    match record.1 == Kind::Snapshot {
                        true => bases.snapshot = Some(base),
                        false => bases.checkpoint = Some(base),
                    }
                }
            }
        }
        start.segments.sort_by_key(|segment| segment.file);
        start.segments.dedup_by_key(|segment| segment.file);
        self.write_record((id, Kind::Start), &start).await?;
        let records = self.records().await?;
        if !used.into_iter().all(|base| records.confirms(base)) {
            return Ok(None);
        }

        let (usages, mut areas) = (start.usages(), vec![RETIRED]);
        if usages.len() <= LISTED_MAX_FILES || self.destination.address.profile().is_none() {
            areas.extend([CATALOGUE, PACKS]);
        }
        let inventory = self.inventory(&areas).await?;
        let is_fit = |file, usage| !inventory.is_retired(file) && inventory.defect(file, usage).is_none();
        let state = State {
            repository: self.clone(),
            id,
            reserved: usages
                .into_iter()
                .map(|(file, usage)| (file, is_fit(file, usage)))
                .collect(),
            next_file: AtomicU32::new(0),
            checkpoints: AtomicU32::new(0),
            shared_pack: Mutex::default(),
            large_bodies: Arc::new(Semaphore::new(LARGE_BODIES_MAX)),
            uploads: watch::Sender::new(Uploads::default()),
        };
        Ok(Some((Run(Arc::new(state)), bases)))
    }
}

impl Run {
    /// Whether a segment and its packs are neither known to be damaged nor mostly unused.
    pub(crate) fn can_reuse(&self, segment: &Segment) -> bool {
        segment.files().all(|file| self.is_fit(file))
    }

    pub(crate) fn can_reuse_body(&self, extents: &[Extent]) -> bool {
        extents.iter().all(|extent| self.is_fit(extent.0))
    }

    fn is_fit(&self, file: FileId) -> bool {
        file.run == self.0.id || self.0.reserved.get(&file) == Some(&true)
    }

    /// The error of an upload, after which the run cannot finish.
    pub(crate) fn failure(&self) -> Option<Error> {
        self.0.uploads.borrow().failure.clone().map(Error::Other)
    }

    /// Waits until there is memory for a body of this size.
    pub(crate) async fn body(&self, size: u64) -> BodyWriter {
        let permit = match size > SMALL_BODY_MAX_BYTES {
            true => Arc::clone(&self.0.large_bodies).acquire_owned().await.ok(),
            false => None,
        };
        BodyWriter {
            run: self.clone(),
            remaining: size,
            buffer: Vec::new(),
            extents: Vec::new(),
            _permit: permit,
        }
    }

    /// Stores catalogue entries. `extents` are all those in the entries.
    pub(crate) async fn segment<T: Serialize + Sync>(
        &self,
        label: Label,
        entries: &[T],
        extents: &[Extent],
    ) -> Result<Segment> {
        self.wait_for_capacity().await?;
        let file = self.new_file();
        self.upload(CATALOGUE, file, encode(entries)?);
        Ok(Segment::new(label, file, extents))
    }

    /// Replaces the run's checkpoint.
    pub(crate) async fn checkpoint(&self, content: &Snapshot) -> Result<()> {
        self.flush().await?;
        let previous = self.0.checkpoints.fetch_add(1, Ordering::Relaxed);
        self.publish(Kind::Checkpoint(previous + 1), content).await?;
        self.discard(Kind::Checkpoint(previous)).await;
        Ok(())
    }

    /// Writes the snapshot.
    pub(crate) async fn finish(&self, mut snapshot: Snapshot) -> Result<Summary> {
        self.flush().await?;
        snapshot.summary.id = self.0.id;
        snapshot.summary.added_bytes = self.0.uploads.borrow().bytes;
        self.publish(Kind::Snapshot, &snapshot).await?;
        self.discard(Kind::Checkpoint(self.0.checkpoints.load(Ordering::Relaxed)))
            .await;
        self.discard(Kind::Start).await;
        Ok(snapshot.summary)
    }

    async fn publish(&self, kind: Kind, content: &Snapshot) -> Result<()> {
        let State {
            repository,
            id,
            reserved,
            ..
        } = &*self.0;
        let is_protected = |file: FileId| file.run == *id || reserved.contains_key(&file);
        assert!(
            content.segments.iter().all(|segment| segment.files().all(is_protected)),
            "a run uses only reserved files"
        );
        let cancelled = || {
            let cause = "a prune has cancelled this backup, because a later one finished first";
            Error::Other(format!("{cause}; run only one backup at a time"))
        };
        // This also detects a start record that an operator has deleted.
        if !repository.records().await?.is_unfinished(*id) {
            return Err(cancelled());
        }
        repository.write_record((*id, kind), content).await?;
        repository
            .records()
            .await?
            .confirms((*id, kind))
            .then_some(())
            .ok_or_else(cancelled)
    }

    /// Deletes a record that is no longer needed. If the access key may not delete, a prune does it later. The record
    /// that replaces it must have been published, because a prune could otherwise find neither and delete their files.
    async fn discard(&self, kind: Kind) {
        assert!(
            matches!(kind, Kind::Start | Kind::Checkpoint(_)),
            "only a prune deletes a snapshot"
        );
        if kind != Kind::Checkpoint(0) {
            let _ = self
                .0
                .repository
                .destination
                .delete(&record_name((self.0.id, kind)))
                .await;
        }
    }

    fn new_file(&self) -> FileId {
        FileId {
            run: self.0.id,
            number: self.0.next_file.fetch_add(1, Ordering::Relaxed),
        }
    }

    /// Adds at most a pack's size of data to a pack.
    fn append(&self, data: Vec<u8>) -> Extent {
        let length = data.len() as u32;
        if data.len() >= SEPARATE_MIN_BYTES {
            let file = self.new_file();
            self.upload(PACKS, file, data);
            return Extent(file, 0, length);
        }
        let mut shared = self.0.shared_pack.lock();
        if let Some((file, full)) = shared.take_if(|(_, pack)| pack.len() + data.len() > PACK_MAX_BYTES) {
            self.upload(PACKS, file, full);
        }
        let (file, pack) =
            shared.get_or_insert_with(|| (self.new_file(), Vec::with_capacity(stored_bytes(PACK_MAX_BYTES))));
        let extent = Extent(*file, pack.len() as u32, length);
        pack.extend_from_slice(&data);
        extent
    }

    /// Starts an upload in a separate task, because a pack can hold the data of callers other than this one.
    fn upload(&self, area: &'static str, file: FileId, plaintext: Vec<u8>) {
        self.0.uploads.send_modify(|uploads| {
            uploads.in_flight.insert(file);
            uploads.bytes += stored_bytes(plaintext.len()) as u64;
        });
        let state = Arc::clone(&self.0);
        let task = async move {
            let result = state.repository.write(&file.name(area), plaintext).await;
            state.uploads.send_modify(|uploads| {
                uploads.in_flight.remove(&file);
                if let Err(error) = result {
                    uploads.failure.get_or_insert(error.to_string());
                }
            });
        };
        self.0.repository.env().spawner.spawn("backup upload", Box::pin(task));
    }

    /// Waits until all data that was added before the call is durable.
    async fn flush(&self) -> Result<()> {
        let pending = {
            let mut shared = self.0.shared_pack.lock();
            if let Some((file, pack)) = shared.take() {
                self.upload(PACKS, file, pack);
            }
            self.0.uploads.borrow().in_flight.clone()
        };
        self.wait_until(move |uploads| uploads.in_flight.is_disjoint(&pending))
            .await
    }

    async fn wait_for_capacity(&self) -> Result<()> {
        self.wait_until(|uploads| uploads.in_flight.len() < UPLOADS_MAX).await
    }

    async fn wait_until(&self, condition: impl Fn(&Uploads) -> bool + Send) -> Result<()> {
        drop(self.0.uploads.subscribe().wait_for(condition).await);
        self.failure().map_or(Ok(()), Err)
    }
}

impl BodyWriter {
    pub(crate) async fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            if self.buffer.is_empty() {
                self.buffer
                    .reserve_exact(stored_bytes(self.remaining.min(PACK_MAX_BYTES as u64) as usize));
            }
            let (head, rest) = bytes.split_at(bytes.len().min(PACK_MAX_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(head);
            bytes = rest;
            if self.buffer.len() == PACK_MAX_BYTES {
                self.store().await?;
            }
        }
        Ok(())
    }

    /// Returns the location of the body, which is durable after the next checkpoint or snapshot.
    pub(crate) async fn finish(mut self) -> Result<Vec<Extent>> {
        if !self.buffer.is_empty() {
            self.store().await?;
        }
        Ok(self.extents)
    }

    async fn store(&mut self) -> Result<()> {
        self.run.wait_for_capacity().await?;
        self.remaining = self.remaining.saturating_sub(self.buffer.len() as u64);
        self.extents.push(self.run.append(std::mem::take(&mut self.buffer)));
        Ok(())
    }
}
