//! The copies of each row on all machines, the data that they list, and the values that have been superseded.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use bytes::Bytes;
use trellis_cluster::decode;
use trellis_spec::layout::{Epoch, Partition};
use trellis_spec::register::{Accepted, Cell, OpId};
use trellis_spec::row::{Address, BlockName, Body, BucketId, Manifest, Row, RowKey, VersionId};
use trellis_spec::shard::{ShardId, relocate, shard_of_row};
use trellis_spec::stamp::Stamp;
use trellis_storage::Block;
use trellis_storage::fragment;

use super::owners::{Owners, Place};
use crate::stored;

/// The copies that one batch changes, in their new state.
pub(super) type Changes = BTreeMap<(RowKey, Place), RowCopy>;

/// A position in the order of the events of a run. Several events can have the same virtual time.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tick(u64);

/// Something that a read of a version needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Piece {
    /// Any row that holds this object, with its inline body. That includes the current row of a versioned key.
    Object(VersionId),
    /// The row of a part or of a page, with its inline body.
    Row(RowKey),
    Block(BlockName),
}

/// One copy of a row.
#[derive(Clone, Default)]
pub(super) struct RowCopy {
    /// The value, without its inline body. It is `None` if the copy has only a promise, or is corrupt.
    pub(super) head: Option<Arc<Accepted<Row>>>,
    pub(super) is_corrupt: bool,
    /// The hash of the stored inline body.
    body: Option<BlockName>,
}

#[derive(Default)]
pub(super) struct RowCopies {
    copies: BTreeMap<RowKey, BTreeMap<Place, RowCopy>>,
    /// The rows that have ever [needed](needs) each piece.
    users: BTreeMap<Piece, BTreeSet<RowKey>>,
    /// When any node first stored each object, which is identified by its [needs].
    first_written_at: BTreeMap<Vec<Piece>, Tick>,
    last_tick: Tick,
    /// The key of the upload of each part.
    uploads: BTreeMap<RowKey, RowKey>,
    /// The bucket of each shard that has had a fence.
    buckets: BTreeMap<ShardId, BucketId>,
    /// The values that each row has had in any shard, by its key under the ID of the bucket.
    histories: BTreeMap<RowKey, History>,
}

/// The operation that wrote a value, and whether that value is live.
type ValueId = (OpId, bool);

#[derive(Default)]
struct History {
    /// The highest ballot of each value that is not superseded.
    candidates: BTreeMap<ValueId, Stamp>,
    /// The other values, each with the epoch and the ballot under which a quorum superseded it.
    superseded: BTreeMap<ValueId, (Epoch, Stamp)>,
}

fn id_of(value: &Accepted<Row>) -> ValueId {
    (value.op, value.content.live().is_some())
}

/// The pieces that a row lists directly. An object also needs its own row.
pub(super) fn needs(row: &Row) -> Vec<Piece> {
    let of_blocks = |blocks: &[trellis_spec::row::Block]| blocks.iter().map(|block| Piece::Block(block.name)).collect();
    let of_body = |body: &Body| match body {
        Body::Inline(_) => Vec::new(),
        Body::Blocks(blocks) => of_blocks(blocks),
        Body::Paged(pages) => (0..)
            .zip(&pages.page_bytes)
            .map(|(page, _)| Piece::Row(Address::manifest(pages.manifest, page).key))
            .collect(),
    };
    if let Some(object) = row.object() {
        [vec![Piece::Object(object.version)], of_body(&object.body)].concat()
    } else if let Row::Page(page) = row {
        match &page.listed {
            Manifest::Blocks(blocks) => of_blocks(blocks),
            Manifest::Parts(parts) => parts.iter().map(|part| Piece::Row(part.part.key.clone())).collect(),
        }
    } else {
        row.part().map_or_else(Vec::new, |part| of_body(&part.body))
    }
}

impl RowCopy {
    /// The value, unless it is the placeholder for lost metadata.
    pub(super) fn value(&self) -> Option<&Arc<Accepted<Row>>> {
        self.head.as_ref().filter(|head| head.op != stored::PLACEHOLDER)
    }

    /// The live row, if its inline body is intact too.
    pub(super) fn intact(&self) -> Option<&Row> {
        let row = self.value()?.content.live()?;
        (row.inline_bytes() == 0 || row.body_digest() == self.body).then_some(row)
    }

    /// The piece that this copy of the row `key` supplies.
    pub(super) fn piece(&self, key: &[u8]) -> Option<Piece> {
        let row = self.intact()?;
        match row.object() {
            Some(object) => Some(Piece::Object(object.version)),
            None => (row.part().is_some() || matches!(row, Row::Page(_))).then(|| Piece::Row(key.to_vec())),
        }
    }
}

impl Display for RowCopy {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Some(head) = &self.head else {
            return f.write_str(if self.is_corrupt { "corrupt" } else { "only a body" });
        };
        let kind = match (self.value(), head.content.live(), self.intact()) {
            (None, ..) => "a placeholder",
            (_, None, _) => "a tombstone",
            (.., None) => "a value without its body",
            (.., Some(_)) => "a value",
        };
        let op = u128::from_be_bytes(head.op.0);
        write!(f, "{kind}, operation {op:032x}, ballot at {} µs", head.ballot.time)
    }
}

impl RowCopies {
    pub(super) fn of<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = (&'a Place, &'a RowCopy)> + use<'a> {
        self.copies.get(key).into_iter().flatten()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &RowKey> {
        self.copies.keys()
    }

    pub(super) fn at(&self, key: &[u8], place: &Place) -> Option<&RowCopy> {
        self.copies.get(key)?.get(place)
    }

    pub(super) fn users<'a>(&'a self, piece: &Piece) -> impl Iterator<Item = &'a RowKey> + use<'a> {
        self.users.get(piece).into_iter().flatten()
    }

    /// A position after all earlier events.
    pub(super) fn tick(&mut self) -> Tick {
        self.last_tick.0 += 1;
        self.last_tick
    }

    /// When any node first stored the object with these pieces. Its references were on a majority by then.
    pub(super) fn first_written_at(&self, pieces: &[Piece]) -> Tick {
        self.first_written_at.get(pieces).copied().unwrap_or_default()
    }

    /// The key of the upload to which a part belongs.
    pub(super) fn upload_of(&self, part: &[u8]) -> Option<&RowKey> {
        self.uploads.get(part)
    }

    /// The keys that a row has in the shards of its bucket. `key` must contain the ID of the bucket.
    pub(super) fn keys_in_all_shards(&self, key: &[u8]) -> Vec<RowKey> {
        let mut keys = vec![key.to_vec()];
        for (shard, bucket) in &self.buckets {
            if shard_of_row(key) == Some(*bucket) {
                let mut relocated = key.to_vec();
                relocate(&mut relocated, *shard);
                keys.push(relocated);
            }
        }
        keys
    }

    /// The block of which this file is a copy or a fragment, if any row has listed it.
    pub(super) fn listed_block(&self, file: BlockName) -> Option<BlockName> {
        let prefix = fragment::common_prefix(&file);
        let mut first = BlockName::default();
        first.0[..prefix.len()].copy_from_slice(prefix);
        match self.users.range(Piece::Block(first)..).next()? {
            (Piece::Block(block), _) => block.0.starts_with(prefix).then_some(*block),
            (Piece::Object(_) | Piece::Row(_), _) => None,
        }
    }

    pub(super) fn bucket_of(&self, shard: ShardId) -> BucketId {
        self.buckets.get(&shard).copied().unwrap_or(shard)
    }

    /// Whether a quorum has ever replaced this value of a row. Its data may have been collected since, so it stays
    /// superseded even if a forced layout or a restored disk brings it back.
    pub(super) fn is_superseded(&self, key: &[u8], value: &Accepted<Row>) -> bool {
        let history = self.histories.get(&self.history_key(key));
        history.is_some_and(|history| history.superseded.contains_key(&id_of(value)))
    }

    fn history_key(&self, key: &[u8]) -> RowKey {
        let mut key = key.to_vec();
        if let Some(shard) = shard_of_row(&key) {
            relocate(&mut key, self.bucket_of(shard));
        }
        key
    }

    /// Adds a write to the table of heads or of inline bodies to `changes`.
    pub(super) fn stage(&self, changes: &mut Changes, target: (RowKey, Place), table: u8, value: Option<&Bytes>) {
        let stored_copy = |(key, place): &(RowKey, Place)| self.at(key, place).cloned().unwrap_or_default();
        let copy = changes.entry(target).or_insert_with_key(stored_copy);
        if table == stored::INLINE_BODIES {
            copy.body = value.map(|body| Block::from_data(body.clone()).name());
        } else {
            let cell = value.map(|head| decode::<Cell<Row>>(head));
            copy.is_corrupt = matches!(cell, Some(Err(_)));
            copy.head = cell.and_then(|cell| cell.ok()?.accepted).map(Arc::new);
        }
    }

    pub(super) fn commit(&mut self, changes: Changes, owners: &Owners) {
        for ((key, place), copy) in changes {
            let value = copy.value().cloned();
            let copies = self.copies.entry(key.clone()).or_default();
            if copy.head.is_some() || copy.is_corrupt || copy.body.is_some() {
                copies.insert(place, copy)
            } else {
                copies.remove(&place)
            };
            let Some(value) = value else { continue };
            if let Some(row) = value.content.live() {
                self.buckets.extend(row.fence().map(|fence| (fence.shard, fence.bucket)));
                let pieces = needs(row);
                for piece in &pieces {
                    self.users.entry(piece.clone()).or_default().insert(key.clone());
                }
                if row.object().is_some() {
                    let tick = self.tick();
                    self.first_written_at.entry(pieces).or_insert(tick);
                }
                if let Some(part) = row.part() {
                    self.uploads.insert(key.clone(), part.upload.key.clone());
                }
            }
            self.extend_history(&key, place.partition, &value, owners);
        }
    }

    fn extend_history(&mut self, key: &[u8], partition: Partition, value: &Accepted<Row>, owners: &Owners) {
        let ballot_at = |place: &Place| {
            let value = self.at(key, place).and_then(RowCopy::value);
            value.map_or(Stamp::ZERO, |value| value.ballot)
        };
        let reached = owners.quorum_ballot(partition, ballot_at);
        let epoch = owners.epoch();
        let History { candidates, superseded } = self.histories.entry(self.history_key(key)).or_default();
        let id = id_of(value);
        // A write that has lost can be retried under a higher ballot.
        let is_retry = |(then, ballot): &(Epoch, Stamp)| *then == epoch && value.ballot > *ballot;
        if superseded.get(&id).is_none_or(is_retry) {
            superseded.remove(&id);
            let ballot = candidates.entry(id).or_insert(value.ballot);
            *ballot = value.ballot.max(*ballot);
        }
        let passed = candidates.extract_if(.., |_, ballot| *ballot < reached);
        superseded.extend(passed.map(|(id, _)| (id, (epoch, reached))));
    }
}
