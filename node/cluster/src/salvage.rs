//! Decides what a salvage keeps of each row of a damaged store.
//!
//! An object whose body or metadata is lost stays a corrupt row, so that it fails rather than reverts, and can be
//! overwritten or deleted. A bucket whose settings are lost keeps its objects and loses only the settings; its
//! versioning state and Object Lock are inferred from its rows, and its content addressing from the head of its own
//! row, because they must never be turned off. Derived rows are computed again, including the current row of a
//! versioned key, attempt logs and bucket names. Gates, fences, block references and marks stay corrupt until the node
//! restores them. Other lost rows are dropped, because no request can replace them.
//!
//! A *salvage* copies what is still readable into a new store, while the node is stopped.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trellis_env::tags::table::{
    BLOCK_MARKS, BLOCK_REFERENCES, CORRUPT_KEYS, DISAGREEMENTS, HEADS, INLINE_BODIES, ITEM_VALUES, LAYOUTS,
    RETAINED_BLOCKS, STRANDED_BLOCKS, TALLIES,
};
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::settings::{Setting, Settings, SettingsChange};
use trellis_spec::block::RefersToBlocks;
use trellis_spec::gate::Gate;
use trellis_spec::register::{Cell, Content, OpId};
use trellis_spec::row::{
    self, BlockName, BucketId, BucketName, BucketState, Document, Inline, Row, VersionedKey, bucket_of,
};
use trellis_spec::shard::ShardId;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::attempts::{Attempt, AttemptLog};
use trellis_spec::version::lock::Lock;
use trellis_spec::version::{RowId, VersionId};
use trellis_storage::salvage::{Remains, Remnant};
use trellis_storage::{CORRUPT_VALUE, OpenError, RowsError, corrupt_key};

use crate::common::item_keys::bucket_in;
use crate::common::keyspace::{PREFIX_BYTES, PartitionEpoch, physical, unconditional};
use crate::common::row_names::{describe, describe_item};
use crate::layouts::corrupt::is_knowledge;
use crate::replica::cells::counters::COUNTED_AT;
use crate::replica::cells::live_mut;
use crate::replica::items::tables::{ITEM_TABLES, item_of};
use crate::replica::rows::corrupt::register_of;
use crate::replica::versions::mark_of;
use crate::wire::{CONTENT_ADDRESSING_FIELD, decode, encode, encode_settings, shard_map_in};

/// The number of keys that are read in one step.
const PAGE_KEYS: usize = 4096;

/// Why a salvage stopped. The damaged store is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    #[error(transparent)]
    Read(#[from] OpenError),
    #[error("cannot write the salvaged rows: {0}")]
    Write(#[from] RowsError),
}

/// The result of a salvage.
#[derive(Debug, Default)]
pub struct Salvaged {
    /// The number of objects whose rows are intact, including noncurrent versions. Their blocks are not read.
    pub objects: u64,
    /// How many of them belong to buckets whose own record is lost, and so cannot be reached.
    pub unreachable_objects: u64,
    /// Descriptions of the rows whose content is lost.
    pub lost: Vec<String>,
}

/// Receives the rows of the new store.
type Sink<'a> = dyn FnMut(Bytes, Bytes) -> Result<(), RowsError> + 'a;

struct Salvage<'a> {
    damaged_store: &'a Remains,
    put: &'a mut Sink<'a>,
    buckets: BTreeMap<BucketId, String>,
    /// The bucket of each shard. The fields below use the IDs under which rows are stored.
    shards: BTreeMap<ShardId, BucketId>,
    objects: BTreeMap<BucketId, u64>,
    /// The versioning state that the gate or the versions of a bucket imply.
    versioning: BTreeMap<BucketId, Versioning>,
    /// The buckets that have a version with a retention period or a legal hold.
    locked: BTreeSet<BucketId>,
    /// The rows of the buckets whose settings are lost, and their keys. They are written last.
    without_settings: Vec<(PartitionEpoch, Vec<u8>, Cell<Row>)>,
    /// The creation time of each bucket that has not been deleted.
    created_ms: BTreeMap<BucketId, u64>,
    /// The buckets that have an intact name.
    named: BTreeSet<BucketId>,
    /// The stored keys of the names that are lost. They are written last.
    lost_names: Vec<Bytes>,
    /// The keys of lost registers, and `None` for other rows.
    lost: Vec<Option<Vec<u8>>>,
    /// The keys of the K2V items that have lost a value.
    lost_items: BTreeSet<Vec<u8>>,
}

/// Passes every row that the new store keeps to `put`.
pub fn salvage<'a>(damaged_store: &'a Remains, put: &'a mut Sink<'a>) -> Result<Salvaged, SalvageError> {
    let mut salvage = Salvage {
        damaged_store,
        put,
        buckets: BTreeMap::new(),
        shards: BTreeMap::new(),
        objects: BTreeMap::new(),
        versioning: BTreeMap::new(),
        locked: BTreeSet::new(),
        without_settings: Vec::new(),
        created_ms: BTreeMap::new(),
        named: BTreeSet::new(),
        lost_names: Vec::new(),
        lost: Vec::new(),
        lost_items: BTreeSet::new(),
    };
    // Layouts form a chain. Without one of them the node starts from the first layout, and learns the others again.
    let mut has_layouts = true;
    for_each_key(damaged_store, &[LAYOUTS], |key| {
        has_layouts &= !is_knowledge(key) || damaged_store.get(key)? != Some(Remnant::Lost);
        Ok(())
    })?;
    for_each_key(damaged_store, &[], |key| match key.first() {
        Some(&(INLINE_BODIES | TALLIES | CORRUPT_KEYS)) => Ok(()),
        Some(&LAYOUTS) if !has_layouts => Ok(()),
        _ if key == COUNTED_AT => Ok(()),
        _ => salvage.salvage_row(key),
    })?;
    salvage.replace_settings()?;
    salvage.rebuild_names()?;
    Ok(salvage.finish())
}

fn for_each_key(
    damaged_store: &Remains,
    prefix: &[u8],
    mut visit: impl FnMut(&Bytes) -> Result<(), SalvageError>,
) -> Result<(), SalvageError> {
    let mut from = prefix.to_vec();
    loop {
        let mut keys = damaged_store.keys(&from, PAGE_KEYS)?;
        keys.retain(|key| key.starts_with(prefix));
        keys.iter().try_for_each(&mut visit)?;
        match keys.last() {
            Some(last) if keys.len() == PAGE_KEYS => from = [last, &[0][..]].concat(),
            Some(_) | None => return Ok(()),
        }
    }
}

/// The setting that the head of a content-addressed bucket's row repeats.
fn content_addressing_in(row: &Row) -> Option<SettingsChange> {
    let field = row.extended()?.fields.get(&CONTENT_ADDRESSING_FIELD)?;
    let document = String::from_utf8_lossy(field).into_owned();
    Some(SettingsChange::from([(Setting::ContentAddressing, Some(document))]))
}

/// The stored form of a rebuilt row. Its ballot is below that of any intact replica.
fn rebuilt(row: Row) -> Bytes {
    let ballot = Stamp::new(1, 0);
    let accepted = Some(unconditional(ballot, OpId::default(), Content::Value(row)));
    let promised = ballot;
    encode(&Cell { promised, accepted })
}

impl Salvage<'_> {
    fn salvage_row(&mut self, physical_key: &Bytes) -> Result<(), SalvageError> {
        match (self.damaged_store.get(physical_key)?, register_of(physical_key)) {
            (None, _) => {}
            (Some(Remnant::Value(value)), None) => (self.put)(physical_key.clone(), value)?,
            (Some(Remnant::Value(head)), Some((epoch, key))) => self.salvage_register(epoch, key, head)?,
            // The repair of a corrupt row rebuilds it from the item's other rows, where that is possible.
            (Some(Remnant::Lost), None) if physical_key.first().is_some_and(|table| ITEM_TABLES.contains(table)) => {
                let damaged_item = item_of(physical_key).filter(|_| physical_key[0] == ITEM_VALUES);
                self.lost_items.extend(damaged_item.map(<[u8]>::to_vec));
                (self.put)(physical_key.clone(), Bytes::from_static(CORRUPT_VALUE))?;
                (self.put)(corrupt_key(physical_key), Bytes::new())?;
            }
            // Without its reference, a live block would be collected. The node replaces these rows after it has
            // started.
            (Some(Remnant::Lost), None)
                if matches!(
                    physical_key.first(),
                    Some(&(BLOCK_REFERENCES | BLOCK_MARKS | RETAINED_BLOCKS | STRANDED_BLOCKS))
                ) =>
            {
                self.lost.push(None);
                (self.put)(physical_key.clone(), Bytes::from_static(CORRUPT_VALUE))?;
                (self.put)(corrupt_key(physical_key), Bytes::new())?;
            }
            (Some(Remnant::Lost), None) => {
                self.lost.push(None);
                // This row flags a key whose current row may disagree with its versions. Only its presence matters.
                if physical_key.first() == Some(&DISAGREEMENTS) {
                    (self.put)(physical_key.clone(), encode(&()))?;
                }
            }
            (Some(Remnant::Lost), Some((epoch, key))) => {
                self.lost.push(Some(key.to_vec()));
                match key.first() {
                    Some(b'o' | b'v' | b'f' | b'g') => {
                        (self.put)(physical_key.clone(), Bytes::from_static(CORRUPT_VALUE))?;
                        (self.put)(corrupt_key(physical_key), Bytes::new())?;
                    }
                    Some(b'l') => self.rebuild_attempt_log(epoch, key)?,
                    Some(b'n') => self.lost_names.push(physical_key.clone()),
                    _ => _ = self.drop_if_current(epoch, key)?,
                }
            }
        }
        Ok(())
    }

    /// Salvages a register whose head is intact, and collects what it shows about its bucket.
    fn salvage_register(&mut self, epoch: PartitionEpoch, key: &[u8], head: Bytes) -> Result<(), SalvageError> {
        let mut cell: Cell<Row> = decode(&head).unwrap_or_default();
        if let Some(row) = live_mut(&mut cell) {
            if let Some((bucket, id)) = row.bucket().zip(key.get(1..).and_then(|id| id.try_into().ok())) {
                self.buckets.insert(BucketId(id), bucket.name.clone());
                if bucket.state != BucketState::Deleted {
                    self.created_ms.insert(BucketId(id), bucket.created_ms);
                }
            }
            if let Row::Name(name) = row {
                self.named.insert(name.bucket);
            }
            if let Some(map) = shard_map_in(row) {
                self.shards.extend(map.gates().into_iter().map(|shard| (shard, map.bucket())));
            }
            self.record_versioning(key, row);
            if self.salvage_body(epoch, key, row.body_digest())? {
                let is_object = row.object().is_some() && !key.starts_with(b"c");
                if let Some(bucket) = bucket_of(key).filter(|_| is_object) {
                    *self.objects.entry(bucket).or_default() += 1;
                }
            } else {
                self.lost.push(Some(key.to_vec()));
                if key.starts_with(b"b") {
                    self.without_settings.push((epoch, key.to_vec(), cell));
                    return Ok(());
                }
                if self.drop_if_current(epoch, key)? {
                    return Ok(());
                }
                (self.put)(corrupt_key(&physical(INLINE_BODIES, epoch, key)), Bytes::new())?;
            }
        }
        Ok((self.put)(physical(HEADS, epoch, key), head)?)
    }

    /// If a lost row is the current row of a versioned key, flags the key as disagreeing with its versions, so that the
    /// next reader rebuilds the row from them. Returns whether it was a current row.
    fn drop_if_current(&mut self, epoch: PartitionEpoch, row: &[u8]) -> Result<bool, SalvageError> {
        // The shard number does not affect the keys of rows, so 0 is passed.
        let Some((key, RowId::Current)) = VersionedKey::of_row(row, 0) else {
            return Ok(false);
        };
        (self.put)(physical(DISAGREEMENTS, epoch, &mark_of(&key)), encode(&()))?;
        Ok(true)
    }

    /// Rebuilds a lost attempt log from every version that stores its object, or may do so. Without the log, the
    /// object's blocks would be collected.
    fn rebuild_attempt_log(&mut self, epoch: PartitionEpoch, log: &[u8]) -> Result<(), SalvageError> {
        let (Some(key), Some(object)) = (VersionedKey::of_attempt_log(log, 0), log.last_chunk()) else {
            return Ok(());
        };
        let damaged_store = self.damaged_store;
        let object = row::VersionId(*object);
        let mut attempts = Vec::new();
        let mut visit = |physical_key: &Bytes| -> Result<(), SalvageError> {
            let Some((_, RowId::Version(id))) = VersionedKey::of_row(&physical_key[PREFIX_BYTES..], 0) else {
                return Ok(());
            };
            let stamp = match damaged_store.get(physical_key)? {
                Some(Remnant::Value(head)) => {
                    let mut cell: Cell<Row> = decode(&head).unwrap_or_default();
                    let row = live_mut(&mut cell).filter(|row| row.names(object));
                    row.map(|row| row.version().map_or(Stamp::ZERO, |version| version.stamp))
                }
                Some(Remnant::Lost) => Some(id.stamp().unwrap_or_default()),
                None => None,
            };
            attempts.extend(stamp.map(|stamp| Attempt { id, stamp }));
            Ok(())
        };
        visit(&physical(HEADS, epoch, &key.version(VersionId::Null).key))?;
        for_each_key(damaged_store, &physical(HEADS, epoch, &key.versions()), visit)?;
        let rebuilt = rebuilt(Row::AttemptLog(AttemptLog { object, attempts }));
        Ok((self.put)(physical(HEADS, epoch, log), rebuilt)?)
    }

    /// Gives each lost name to the bucket that was created under it, unless that bucket has another name. An
    /// interrupted creation can leave a second candidate, which is empty.
    fn rebuild_names(&mut self) -> Result<(), SalvageError> {
        for physical_key in std::mem::take(&mut self.lost_names) {
            let is_candidate = |id: &BucketId| {
                !self.named.contains(id) && self.buckets[id].as_bytes() == &physical_key[PREFIX_BYTES + 1..]
            };
            let has_objects = |id: &BucketId| self.objects.keys().any(|shard| self.bucket_of_shard(*shard) == *id);
            let candidates = self.created_ms.iter().filter(|(id, _)| is_candidate(id));
            if let Some((&bucket, _)) = candidates.max_by_key(|(id, created_ms)| (has_objects(id), **created_ms)) {
                (self.put)(physical_key, rebuilt(Row::Name(BucketName { bucket })))?;
            }
        }
        Ok(())
    }

    fn record_versioning(&mut self, key: &[u8], row: &Row) {
        let Some(bucket) = key.get(1..).and_then(<[u8]>::first_chunk).copied().map(BucketId) else {
            return;
        };
        if matches!(row, Row::Gate(Gate::Suspended)) {
            self.versioning.insert(bucket, Versioning::Suspended);
        } else if matches!(row, Row::Gate(gate) if gate.is_versioned()) || row.version().is_some() {
            self.versioning.entry(bucket).or_insert(Versioning::Enabled);
        }
        if row.version().is_some_and(|version| version.lock != Lock::default()) {
            self.locked.insert(bucket);
        }
    }

    /// Writes the rows of the buckets whose settings are lost.
    fn replace_settings(&mut self) -> Result<(), SalvageError> {
        for (epoch, key, mut cell) in std::mem::take(&mut self.without_settings) {
            let change = live_mut(&mut cell)
                .and_then(|row| content_addressing_in(row).or_else(|| self.inferred_versioning(row.bucket()?.id)));
            // The lost block may have overridden public ACLs, which must not take effect now.
            let initial = Settings::for_new_bucket(PublicAccessBlock::NEW_BUCKET, None);
            let settings = initial.changed(&change.unwrap_or_default());
            let text = settings.as_ref().map(encode_settings);
            if let Some(Row::Extended(extended)) = live_mut(&mut cell) {
                extended.document = text.as_ref().map(|text| Document {
                    size: text.len() as u64,
                    text: Inline { digest: BlockName::of(text), bytes: None },
                });
            }
            if let Some(text) = text {
                (self.put)(physical(INLINE_BODIES, epoch, &key), text.into())?;
            }
            (self.put)(physical(HEADS, epoch, &key), encode(&cell))?;
        }
        Ok(())
    }

    /// The settings that the rows of a versioned bucket imply.
    fn inferred_versioning(&self, bucket: BucketId) -> Option<SettingsChange> {
        let is_own = |shard: &ShardId| self.bucket_of_shard(*shard) == bucket;
        let object_lock = self.locked.iter().any(is_own).then(|| ObjectLock::default().document());
        let versioning = self.versioning.iter().filter(|(shard, _)| is_own(shard)).map(|(_, state)| state);
        let versioning = versioning.max_by_key(|state| **state == Versioning::Suspended)?;
        Some(SettingsChange::from([(Setting::Versioning, versioning.document()), (Setting::ObjectLock, object_lock)]))
    }

    fn bucket_of_shard(&self, shard: ShardId) -> BucketId {
        self.shards.get(&shard).copied().unwrap_or(shard)
    }

    /// Keeps the inline body with this digest. Returns false if it is lost: the body of an earlier version may have
    /// taken its place.
    fn salvage_body(
        &mut self,
        epoch: PartitionEpoch,
        key: &[u8],
        digest: Option<BlockName>,
    ) -> Result<bool, SalvageError> {
        let Some(digest) = digest else { return Ok(true) };
        let physical_key = physical(INLINE_BODIES, epoch, key);
        match self.damaged_store.get(&physical_key)? {
            Some(Remnant::Value(body)) if BlockName::of(&body) == digest => (self.put)(physical_key, body)?,
            Some(Remnant::Value(_) | Remnant::Lost) | None => return Ok(false),
        }
        Ok(true)
    }

    fn finish(self) -> Salvaged {
        let name = |key: &[u8]| {
            let bucket_of_settings = || Some(BucketId(key.strip_prefix(b"b")?.try_into().ok()?));
            self.buckets.get(&self.bucket_of_shard(bucket_of(key).or_else(bucket_of_settings)?)).map(String::as_str)
        };
        let describe = |key: &Option<Vec<u8>>| describe(key.as_deref(), key.as_deref().and_then(name));
        let mut lost: Vec<String> = self.lost.iter().map(describe).collect();
        let bucket_name = |item: &[u8]| self.buckets.get(&bucket_in(item)).map(String::as_str);
        lost.extend(self.lost_items.iter().map(|item| describe_item(item, bucket_name(item))));
        lost.sort();
        let unreachable =
            self.objects.iter().filter(|(shard, _)| !self.buckets.contains_key(&self.bucket_of_shard(**shard)));
        Salvaged {
            objects: self.objects.values().sum(),
            unreachable_objects: unreachable.map(|(_, objects)| objects).sum(),
            lost,
        }
    }
}
