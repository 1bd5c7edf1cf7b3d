//! Writes the packs, segments and records of one backup run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use serde::Serialize;
use tokio::sync::{Semaphore, watch};
use trellis_locks::Mutex;
use trellis_spec::backup::Kind;

use super::body::Relocations;
use super::format::encode;
use super::inventory::Inventory;
use super::key::stored_bytes;
use super::names::{CATALOGUE, Ending, FileId, PACKS, RETIRED, ending_name, record_name};
use super::{ATTEMPTS_MAX, BodyWriter, Extent, Label, Records, Repository, RunId, Segment, Snapshot, Summary};
use crate::error::{Error, Result};

pub(super) const PACK_MAX_BYTES: usize = 8 << 20;
/// Data of at least this size gets a separate pack, which is deleted with its object.
const SEPARATE_MIN_BYTES: usize = PACK_MAX_BYTES / 2;
const SMALL_BODY_MAX_BYTES: u64 = 1 << 20;
/// Each large body and each upload holds up to one pack in memory.
const LARGE_BODIES_MAX: usize = 6;
const UPLOADS_MAX: usize = 4;

/// The records whose segments and bodies a run may reuse.
#[derive(Default)]
pub(crate) struct Bases {
    /// The newest readable snapshot.
    pub(crate) snapshot: Option<Snapshot>,
    /// The newest checkpoint, unless a snapshot is newer.
    pub(crate) checkpoint: Option<Snapshot>,
}

/// Old data has outlived its first pack, and is likely to stay. It gets separate packs, which then need no retirement.
#[derive(Clone, Copy)]
pub(super) enum Age {
    New,
    Old,
}

/// A pack that is being filled, and its plaintext.
type OpenPack = (FileId, Vec<u8>);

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
    /// No record uses the files from this number on.
    first_unpublished: AtomicU32,
    /// Whether the snapshot may have been written.
    may_have_snapshot: AtomicBool,
    /// The packs that collect small bodies, by their [`Age`].
    shared_packs: Mutex<[Option<OpenPack>; 2]>,
    relocations: Relocations,
    large_bodies: Arc<Semaphore>,
    uploads: watch::Sender<Uploads>,
}

#[derive(Default)]
struct Uploads {
    in_flight: BTreeSet<FileId>,
    bytes: u64,
    /// The first error. No record is written after it.
    failure: Option<String>,
    /// Whether a write has failed for lack of space.
    is_full: bool,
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

    /// The sequence number of the next run. The inventory must include the catalogue.
    pub(super) async fn next_sequence(&self, records: &Records, inventory: &Inventory) -> Result<u32> {
        // The catalogue also shows the runs whose snapshots were lost.
        let mut runs = inventory.runs();
        runs.extend(records.select(|_, _| true).pop().map(|(run, _)| run));
        runs.extend(self.endings().await?.0.into_keys());
        Ok(runs.last().map_or(0, |run| run.sequence).saturating_add(1))
    }

    /// Returns `None` if a base was removed meanwhile.
    async fn try_start(&self) -> Result<Option<(Run, Bases)>> {
        let records = self.records().await?;
        let id = RunId {
            sequence: self.next_sequence(&records, &self.inventory(&[CATALOGUE]).await?).await?,
            nonce: self.env().random_u64() as u32,
        };
        let mut candidates: Vec<_> = records.snapshots().into_iter().map(|run| (run, Kind::Snapshot)).collect();
        candidates.extend(records.checkpoint());
        let mut bases = Bases::default();
        let mut used = Vec::new();
        let mut start = Snapshot::default();
        while let Some(record) = candidates.pop().filter(|_| bases.snapshot.is_none()) {
            match self.listed_record(record).await? {
                None => return Ok(None),
                Some(Err(detail)) => self.destination.session.note(&format!("{detail}; run `trellis backup check`")),
                Some(Ok(base)) => {
                    used.push(record);
                    start.segments.extend_from_slice(&base.segments);
                    if record.1 == Kind::Snapshot {
                        bases.snapshot = Some(base);
                    } else {
                        bases.checkpoint = Some(base);
                    }
                }
            }
        }
        start.segments.sort_by_key(|segment| segment.file);
        start.segments.dedup_by_key(|segment| segment.file);
        let result = self.write_record((id, Kind::Start), &start).await;
        if let Err(Error::Full(_)) = result {
            let _ = self.destination.put(&ending_name(id, Ending::Full), Bytes::new()).await;
        }
        result?;
        let records = self.records().await?;
        if !used.into_iter().all(|base| records.confirms(base)) {
            return Ok(None);
        }

        let usages = start.usages();
        let inventory = self.inventory(&[CATALOGUE, PACKS, RETIRED]).await?;
        let unmarked = self.unmarked_damage.lock().clone();
        let is_fit = |file, usage| {
            !inventory.is_retired(file) && !unmarked.contains(&file) && inventory.defect(file, usage).is_none()
        };
        let state = State {
            repository: self.clone(),
            id,
            reserved: usages.into_iter().map(|(file, usage)| (file, is_fit(file, usage))).collect(),
            next_file: AtomicU32::new(0),
            checkpoints: AtomicU32::new(0),
            first_unpublished: AtomicU32::new(0),
            may_have_snapshot: AtomicBool::new(false),
            shared_packs: Mutex::default(),
            relocations: Relocations::default(),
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

    /// Whether a write has failed for lack of space.
    pub(crate) fn is_full(&self) -> bool {
        self.0.uploads.borrow().is_full
    }

    /// The error of an upload, after which the run cannot finish.
    pub(crate) fn failure(&self) -> Option<Error> {
        self.0.uploads.borrow().failure.clone().map(Error::Other)
    }

    /// Waits until there is memory for a body of this size.
    pub(crate) async fn body(&self, size: u64) -> BodyWriter {
        let permit = if size > SMALL_BODY_MAX_BYTES {
            Arc::clone(&self.0.large_bodies).acquire_owned().await.ok()
        } else {
            None
        };
        BodyWriter::new(self.clone(), size, permit)
    }

    pub(crate) fn repository(&self) -> &Repository {
        &self.0.repository
    }

    pub(super) fn relocations(&self) -> &Relocations {
        &self.0.relocations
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
        self.discard(Kind::Checkpoint(self.0.checkpoints.load(Ordering::Relaxed))).await;
        self.discard(Kind::Start).await;
        Ok(snapshot.summary)
    }

    /// Records that the run ends without a snapshot, so that a prune can free its files if the destination is full. The
    /// caller must write nothing more. Without this record, the files stay until a later run has a snapshot.
    pub(crate) async fn end(&self) {
        let state = &*self.0;
        let destination = &state.repository.destination;
        let _ = self.wait_until(|uploads| uploads.in_flight.is_empty()).await;
        let is_full = self.is_full();
        // After any other failure of an upload, a further write would only delay the error.
        if state.may_have_snapshot.load(Ordering::Relaxed) || (self.failure().is_some() && !is_full) {
            return;
        }
        let name = ending_name(state.id, if is_full { Ending::Full } else { Ending::Stopped });
        if !matches!(destination.put(&name, Bytes::new()).await, Err(Error::Full(_))) {
            return;
        }
        // Even an empty file does not fit. No record can use these packs, because the run writes no further one.
        for number in state.first_unpublished.load(Ordering::Relaxed)..state.next_file.load(Ordering::Relaxed) {
            let file = FileId { run: state.id, number };
            if destination.delete(&file.name(PACKS)).await.is_err() {
                break;
            }
        }
        let _ = destination.put(&ending_name(state.id, Ending::Full), Bytes::new()).await;
    }

    async fn publish(&self, kind: Kind, content: &Snapshot) -> Result<()> {
        let State { repository, id, reserved, .. } = &*self.0;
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
        // These are set first, because a write that fails can have taken effect.
        let file_count = self.0.next_file.load(Ordering::Relaxed);
        self.0.first_unpublished.store(file_count, Ordering::Relaxed);
        self.0.may_have_snapshot.store(kind == Kind::Snapshot, Ordering::Relaxed);
        let result = repository.write_record((*id, kind), content).await;
        if let Err(Error::Full(_)) = result {
            self.0.may_have_snapshot.store(false, Ordering::Relaxed);
            self.0.uploads.send_modify(|uploads| uploads.is_full = true);
        }
        result?;
        repository.records().await?.confirms((*id, kind)).then_some(()).ok_or_else(cancelled)
    }

    /// Deletes a record that is no longer needed. If the access key may not delete, a prune does it later. The record
    /// that replaces it must have been published, because a prune could otherwise find neither and delete their files.
    async fn discard(&self, kind: Kind) {
        assert!(matches!(kind, Kind::Start | Kind::Checkpoint(_)), "only a prune deletes a snapshot");
        if kind != Kind::Checkpoint(0) {
            let _ = self.0.repository.destination.delete(&record_name((self.0.id, kind))).await;
        }
    }

    fn new_file(&self) -> FileId {
        FileId { run: self.0.id, number: self.0.next_file.fetch_add(1, Ordering::Relaxed) }
    }

    /// Adds at most a pack's size of data to a pack.
    pub(super) fn append(&self, data: Vec<u8>, age: Age) -> Extent {
        let length = data.len() as u32;
        if data.len() >= SEPARATE_MIN_BYTES {
            let file = self.new_file();
            self.upload(PACKS, file, data);
            return Extent(file, 0, length);
        }
        let mut shared_packs = self.0.shared_packs.lock();
        let shared = &mut shared_packs[age as usize];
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
                    uploads.is_full |= matches!(error, Error::Full(_));
                    uploads.failure.get_or_insert(error.to_string());
                }
            });
        };
        self.0.repository.env().spawner.spawn("backup upload", Box::pin(task));
    }

    /// Waits until all data that was added before the call is durable.
    async fn flush(&self) -> Result<()> {
        let pending = {
            let mut shared_packs = self.0.shared_packs.lock();
            for (file, pack) in shared_packs.iter_mut().filter_map(Option::take) {
                self.upload(PACKS, file, pack);
            }
            self.0.uploads.borrow().in_flight.clone()
        };
        self.wait_until(move |uploads| uploads.in_flight.is_disjoint(&pending)).await
    }

    pub(super) async fn wait_for_capacity(&self) -> Result<()> {
        self.wait_until(|uploads| uploads.in_flight.len() < UPLOADS_MAX).await
    }

    async fn wait_until(&self, condition: impl Fn(&Uploads) -> bool + Send) -> Result<()> {
        drop(self.0.uploads.subscribe().wait_for(condition).await);
        self.failure().map_or(Ok(()), Err)
    }
}
