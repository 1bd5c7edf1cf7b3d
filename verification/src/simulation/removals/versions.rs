//! Which versions the surviving cluster's rows name, and whether all disks together can supply them.
//!
//! The *owners* of a row are its replicas in all active layouts, whether or not they run, unless they were declared
//! lost. To supply a version, the disks need an intact row with its inline body, the rows of its pages and parts, and a
//! copy or k fragments of each block.
//!
//! | The owners' rows | What they name |
//! |---|---|
//! | A live value, even on a minority or without its inline body | That version |
//! | A value that a quorum has replaced | Nothing |
//! | A placeholder, or only corrupt copies | The newest old row on any disk, without its blocks |
//! | A K2V value, even without its content | That value, until a write on any node replaces it |
//! | No row, a row of a deleted bucket, or a row in a shard that does not serve its key | Nothing |
//!
//! A pending version is named only if it is also in the current row. A replaced value names nothing even if a forced
//! layout or a backup brings it back, because its collection may have started.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use trellis_cluster::shard_map_in;
use trellis_spec::flaw::Sound;
use trellis_spec::register::Accepted;
use trellis_spec::row::{Address, BlockName, BucketId, BucketState, Row, RowKey, VersionedKey};
use trellis_spec::shard::ShardMap;
use trellis_spec::version::{RowId, State, VersionId};

use super::blocks::{BlockDisks, pieces};
use super::owners::Owners;
use super::rows::{Changes, Piece, RowCopies, RowCopy, needs};

/// A version that must stay readable.
pub(super) struct Version {
    /// The key of its row.
    pub(super) key: RowKey,
    pub(super) pieces: Vec<Piece>,
    pub(super) ground: Ground,
}

/// The reason why a version must stay readable.
#[derive(Clone, Copy)]
pub(super) enum Ground {
    /// A row of an owner names it.
    Named,
    /// The owners have lost the metadata of the row, so an operator needs this older value.
    BehindLoss,
    /// A [forced layout](super::retained) may have lost its row, which is no deletion.
    Retained,
    /// It was live when its node was started on older rows.
    SetAside,
}

pub(super) struct Versions<'a> {
    pub(super) owners: &'a Owners,
    pub(super) rows: &'a RowCopies,
    pub(super) blocks: &'a BlockDisks,
    /// Whether only the owners supply the rows of parts and pages.
    pub(super) needs_owners: bool,
    /// Whether the rows of former owners name versions too.
    pub(super) includes_former_owners: bool,
    /// Whether a value names a version even if a quorum has replaced it. A forced layout or a backup can bring it back.
    pub(super) includes_superseded: bool,
}

fn newest<'a>(values: impl Iterator<Item = &'a Arc<Accepted<Row>>>) -> Option<&'a Arc<Accepted<Row>>> {
    values.max_by_key(|value| value.ballot)
}

impl Versions<'_> {
    /// Counts the intact rows that a batch would remove, and returns the named, readable versions that may need them.
    /// A row that gets a newer value no longer needs its earlier one, because a client has replaced it.
    pub(super) fn at_risk(&self, changes: &Changes) -> (usize, Vec<Version>) {
        let mut removals = 0;
        let mut versions = Vec::new();
        let mut overwritten = BTreeSet::new();
        for ((key, place), new) in changes {
            let Some(old) = self.rows.at(key, place) else { continue };
            if let (Some(old), Some(new)) = (old.value(), new.value())
                && new.ballot > old.ballot
                && id_of_object(new) != id_of_object(old)
            {
                overwritten.insert(key);
            }
            let Some(piece) = old.piece(key).filter(|piece| new.piece(key).as_ref() != Some(piece)) else {
                continue;
            };
            removals += 1;
            let mut others = self.rows.of(key).filter(|(other, _)| other.node != place.node);
            if !others.any(|(_, copy)| copy.piece(key).as_ref() == Some(&piece)) {
                versions.extend(self.named_users(&piece));
            }
        }
        versions.retain(|version| !overwritten.contains(&version.key) && self.is_readable(version, None));
        (removals, versions)
    }

    /// The named versions whose rows have needed a piece, directly or through pages and parts.
    pub(super) fn named_users(&self, piece: &Piece) -> Vec<Version> {
        let named = |key: &RowKey| match VersionedKey::of_row(key, 0) {
            Some((object, RowId::Version(_))) => self.named_in(key, &object),
            // The current row only repeats the row of a version.
            Some((_, RowId::Current)) => Vec::new(),
            None => self.named_users(&Piece::Row(key.clone())),
        };
        let mut versions = Vec::from_iter(self.rows.users(piece).flat_map(named));
        versions.retain(|version| version.pieces.iter().any(|listed| self.includes(listed, piece)));
        versions
    }

    /// The versions that a row names, if it is the row of a version.
    pub(super) fn named_by(&self, key: &[u8]) -> Vec<Version> {
        match VersionedKey::of_row(key, 0) {
            Some((object, RowId::Version(_))) => self.named_in(key, &object),
            Some((_, RowId::Current)) | None => Vec::new(),
        }
    }

    /// The named versions of the objects with this key, in any bucket.
    pub(super) fn of_object(&self, name: &[u8]) -> Vec<Version> {
        let named = |key: &RowKey| match VersionedKey::of_row(key, 0) {
            Some((object, RowId::Version(_))) if object.key == name => self.named_in(key, &object),
            Some(_) | None => Vec::new(),
        };
        self.rows.keys().flat_map(named).collect()
    }

    /// Whether the disks together have all pieces of a version. The block `assumed` counts as present.
    pub(super) fn is_readable(&self, version: &Version, assumed: Option<BlockName>) -> bool {
        version.pieces.iter().all(|piece| self.has(piece, assumed))
    }

    /// Whether the owners together have a copy of a block, or enough fragments.
    pub(super) fn owners_can_decode(&self, block: BlockName) -> bool {
        let owners = self.owners.of_block(block);
        let has_file = |file| owners.iter().any(|owner| self.blocks.is_intact(*owner, file));
        pieces(block, has_file).decodes()
    }

    /// Whether an owner has an object in this row of which the owners have lost a block, a page or a part. Its bucket
    /// may be lost too.
    pub(super) fn has_incomplete_object(&self, key: &[u8]) -> bool {
        let objects = self.candidates(key).into_iter().filter(|row| row.object().is_some());
        objects.flat_map(needs).any(|piece| !self.owners_have(&piece))
    }

    fn owners_have(&self, piece: &Piece) -> bool {
        match piece {
            Piece::Object(_) => true,
            Piece::Block(block) => self.owners_can_decode(*block),
            Piece::Row(key) => {
                let row = self.at_owners(key).find_map(RowCopy::intact);
                row.is_some_and(|row| needs(row).iter().all(|listed| self.owners_have(listed)))
            }
        }
    }

    /// The owners' newest row of a bucket, unless the bucket is deleted.
    pub(super) fn bucket_row(&self, bucket: BucketId) -> Option<&Row> {
        let value = newest(self.at_owners(&Address::bucket(bucket).key).filter_map(RowCopy::value))?;
        let row = value.content.live()?;
        (row.bucket()?.state != BucketState::Deleted).then_some(row)
    }

    /// The versions that one row of an object key names. There are several while a write has reached only a minority.
    fn named_in(&self, key: &[u8], object: &VersionedKey) -> Vec<Version> {
        let version = |pieces, ground| Version { key: key.to_vec(), pieces, ground };
        let is_chosen = |row: &&Row| {
            let is_current = |current: &Row| current.version().map(|it| it.stamp) == row.version().map(|it| it.stamp);
            row.version().is_none_or(|version| version.state == State::Live)
                || self.candidates(&object.row(RowId::Current).key).into_iter().any(is_current)
        };
        let candidates = self.candidates(key).into_iter().filter(is_chosen);
        let mut versions = Vec::from_iter(candidates.map(|row| version(needs(row), Ground::Named)));
        if self.has_lost_metadata(key) {
            let old = newest(self.rows.of(key).filter_map(|(_, copy)| copy.value()));
            versions.extend(old.and_then(|old| id_of_object(old)).map(|old| version(vec![old], Ground::BehindLoss)));
        }
        versions.retain(|_| self.is_served(object));
        versions
    }

    /// The live values of a row that an owner has, and that no quorum has superseded.
    fn candidates(&self, key: &[u8]) -> Vec<&Row> {
        let values = self.at_owners(key).filter_map(RowCopy::value);
        let current = values.filter(|value| self.includes_superseded || !self.rows.is_superseded(key, value));
        let mut rows = Vec::from_iter(current.filter_map(|value| value.content.live()));
        rows.sort_unstable();
        rows.dedup();
        rows
    }

    /// Whether the owners' newest value of a row is a placeholder, or they have only corrupt copies.
    pub(super) fn has_lost_metadata(&self, key: &[u8]) -> bool {
        let heads = self.at_owners(key).filter_map(|copy| Some((copy.head.as_ref()?.ballot, copy)));
        match heads.max_by_key(|(ballot, _)| *ballot) {
            Some((_, copy)) => copy.value().is_none(),
            None => self.at_owners(key).any(|copy| copy.is_corrupt),
        }
    }

    /// Whether no quorum can read a row, because its metadata is lost or too many of its copies are corrupt.
    pub(super) fn is_unreadable(&self, key: &[u8]) -> bool {
        let corrupt = self.rows.of(key).filter(|(_, copy)| copy.is_corrupt);
        let corrupt = Vec::from_iter(corrupt.map(|(place, _)| *place));
        self.has_lost_metadata(key) || !self.owners.has_quorum_without(&corrupt)
    }

    /// Whether the bucket of a key exists, and its shard map routes the key to the shard whose ID it has.
    fn is_served(&self, object: &VersionedKey) -> bool {
        let bucket = self.rows.bucket_of(object.bucket);
        self.bucket_row(bucket).is_some_and(|row| {
            let map = shard_map_in(row).unwrap_or_else(|| ShardMap::single(bucket));
            map.route::<Sound>(&object.key).shard == object.bucket
        })
    }

    pub(super) fn at_owners<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = &'a RowCopy> + use<'a> {
        let copies = self.rows.of(key);
        let copies = copies.filter(|(place, _)| self.includes_former_owners || self.owners.includes(place));
        copies.map(|(_, copy)| copy)
    }

    fn has(&self, piece: &Piece, assumed: Option<BlockName>) -> bool {
        match piece {
            Piece::Block(block) => assumed == Some(*block) || self.blocks.has(*block),
            Piece::Object(_) => (self.rows.users(piece))
                .any(|key| self.rows.of(key).any(|(_, copy)| copy.piece(key).as_ref() == Some(piece))),
            Piece::Row(key) => {
                (self.listed_in(key)).is_some_and(|listed| listed.iter().all(|piece| self.has(piece, assumed)))
            }
        }
    }

    /// Whether `piece` is `wanted`, or lists it directly or indirectly.
    fn includes(&self, piece: &Piece, wanted: &Piece) -> bool {
        let lists = |key| (self.listed_in(key).iter().flatten()).any(|listed| self.includes(listed, wanted));
        piece == wanted || matches!(piece, Piece::Row(key) if lists(key))
    }

    /// The pieces that a part or a page lists, if any disk has its row intact.
    fn listed_in(&self, key: &[u8]) -> Option<Vec<Piece>> {
        let mut copies = (self.rows.of(key)).filter(|(place, _)| !self.needs_owners || self.owners.includes(place));
        copies.find_map(|(_, copy)| copy.intact()).map(needs)
    }
}

/// The piece that identifies the object in a value, if it has one.
fn id_of_object(value: &Accepted<Row>) -> Option<Piece> {
    Some(Piece::Object(value.content.live()?.object()?.version))
}

impl Version {
    pub(super) fn has_id(&self, id: VersionId) -> bool {
        VersionedKey::of_row(&self.key, 0).is_some_and(|(_, row)| row == RowId::Version(id))
    }
}

impl Display for Version {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (object, row) = VersionedKey::of_row(&self.key, 0).expect("the row is that of a version");
        write!(f, "the key \"{}\", {row:?}", object.key.escape_ascii())?;
        f.write_str(match self.ground {
            Ground::Named => ", which the owners' rows name",
            Ground::BehindLoss => ", whose metadata the owners have lost",
            Ground::Retained => ", which was live when a layout was forced without this former owner",
            Ground::SetAside => ", which was live before the node started on older rows",
        })
    }
}
