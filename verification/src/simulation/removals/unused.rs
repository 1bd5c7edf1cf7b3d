//! The files that no version and no open upload uses.
//!
//! A disaster can destroy the rows that show whether a block is used. Nodes delete only on evidence, so such a block
//! counts as used.
//!
//! The evidence counts as destroyed in these cases:
//!
//! - No quorum can read the row of the part, or a row of the object's key.
//! - A forced layout has lost the row of the bucket, but not that of the object.
//! - The row of the part or of its upload is absent after a forced layout, and an object that has lost data remains.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::quorum::NodeId;
use trellis_spec::row::{Address, BlockName, BlockReference, Placement, RowKey, UploadState, VersionedKey};
use trellis_spec::shard::{object_key_of, shard_of_row};
use trellis_storage::fragment::common_prefix;

use super::Removals;
use super::rows::{Piece, RowCopy};
use super::versions::Versions;
use crate::allowances::Allowance;

/// Decides whether data is in use.
struct Usage<'a> {
    versions: Versions<'a>,
    /// The object keys of which a row is unreadable.
    damaged_keys: BTreeSet<RowKey>,
    /// Whether a layout was forced, and an object that has lost data remains. It may need any absent part.
    has_incomplete_object: bool,
}

impl Removals {
    /// The copies and fragments on a node's disk that nothing uses. `references` are those of all nodes, because a node keeps a
    /// block for the references of its owners too.
    pub(crate) fn unused_files(&self, node: NodeId, references: &[BlockReference]) -> Vec<BlockName> {
        let state = self.lock();
        let usage = Usage::of(Versions { includes_superseded: true, ..state.versions() });
        let undecidable: BTreeMap<_, _> = (references.iter())
            .filter_map(|reference| Some((common_prefix(&reference.block), usage.lost_evidence(reference)?)))
            .collect();
        let is_used = |block| usage.is_used(&Piece::Block(block));
        let mut files = state.blocks.files(node);

        files.retain(|file| !state.rows.listed_block(*file).is_some_and(is_used));
        files.retain(|file| {
            let excuse = undecidable.get(common_prefix(file));
            excuse.inspect(|allowance| self.counters.allow(**allowance)).is_none()
        });
        files
    }

    /// Describes a reference, with the copies of the row that it names, and of the other rows of its object key.
    pub(crate) fn describe_reference(&self, reference: &BlockReference) -> String {
        let state = self.lock();
        let mut keys = BTreeSet::from_iter(state.rows.keys_in_all_shards(&reference.owner.key));
        if shard_of_row(&reference.owner.key).is_some() {
            let object = object_key_of(&reference.owner.key);
            let rows = state.rows.keys().filter(|key| shard_of_row(key).is_some());
            keys.extend(rows.filter(|key| object_key_of(key) == object).cloned());
        }
        let copies =
            String::from_iter(keys.iter().map(|key| format!("\n{}{}", key.escape_ascii(), state.describe_copies(key))));
        let owner = reference.owner.key.escape_ascii();
        let bucket = shard_of_row(&reference.owner.key).map(|bucket| Address::bucket(bucket).key);
        let bucket = bucket.map(|key| format!("\nthe row of its bucket{}", state.describe_copies(&key)));
        let bucket = bucket.unwrap_or_default();
        format!("a reference of the row {owner}, until {} µs{copies}{bucket}", reference.until)
    }
}

impl<'a> Usage<'a> {
    fn of(versions: Versions<'a>) -> Self {
        let keys = || versions.rows.keys().filter(|key| shard_of_row(key).is_some());
        let damaged_rows = keys().filter(|key| versions.is_unreadable(key));
        let damaged_keys = BTreeSet::from_iter(damaged_rows.map(|key| object_key_of(key)));
        let is_incomplete = |key: &RowKey| versions.has_incomplete_object(key);
        let is_forced = versions.owners.epoch().0 > 0;
        let has_incomplete_object = is_forced && (!damaged_keys.is_empty() || keys().any(is_incomplete));
        Usage { versions, damaged_keys, has_incomplete_object }
    }

    /// Parts and pages are immutable, so they list their pieces even if no disk has their rows any more.
    fn is_used(&self, piece: &Piece) -> bool {
        let mut users = self.versions.rows.users(piece);
        users.any(|key| {
            if VersionedKey::of_row(key, 0).is_none() {
                return self.is_part_of_open_upload(key) || self.is_used(&Piece::Row(key.clone()));
            }
            let named = self.versions.named_by(key);
            named.iter().any(|version| version.pieces.contains(piece))
        })
    }

    /// How the rows that could prove the version of a reference dead were lost, if they were.
    fn lost_evidence(&self, reference: &BlockReference) -> Option<Allowance> {
        let versions = &self.versions;
        let key = &reference.owner.key;
        let is_stored = |key: &RowKey| {
            let keys = versions.rows.keys_in_all_shards(key);
            keys.iter().any(|key| self.has_live_row(key))
        };
        let has_row = is_stored(key);
        let damage_of_key = |key: &RowKey| {
            if self.damaged_keys.contains(&object_key_of(key)) {
                return Some(Allowance::BlockOfUnreadableRow);
            }
            (has_row && self.is_in_lost_bucket(key)).then_some(Allowance::BlockOfLostBucket)
        };
        if !matches!(reference.owner.placement, Placement::Upload(_)) {
            return damage_of_key(key);
        }
        let upload = versions.rows.upload_of(key);
        let has_absent_row = !has_row || upload.is_some_and(|upload| !is_stored(upload));
        upload
            .and_then(damage_of_key)
            .or_else(|| versions.is_unreadable(key).then_some(Allowance::BlockOfUnreadableRow))
            .or_else(|| (has_absent_row && self.has_incomplete_object).then_some(Allowance::BlockOfAbsentPart))
    }

    /// Whether a forced layout has lost the row of this key's bucket. That is no deletion of the objects in it.
    fn is_in_lost_bucket(&self, key: &[u8]) -> bool {
        let is_forced = self.versions.owners.epoch().0 > 0;
        is_forced && shard_of_row(key).is_some_and(|bucket| !self.has_live_row(&Address::bucket(bucket).key))
    }

    fn has_live_row(&self, key: &[u8]) -> bool {
        let mut values = self.versions.at_owners(key).filter_map(RowCopy::value);
        values.any(|value| value.content.live().is_some())
    }

    fn is_part_of_open_upload(&self, key: &[u8]) -> bool {
        let versions = &self.versions;
        let Some(upload) = versions.rows.upload_of(key) else {
            return false;
        };
        let has_bucket = shard_of_row(upload).is_some_and(|bucket| versions.bucket_row(bucket).is_some());
        let is_open = |key: &RowKey| {
            let values = versions.at_owners(key).filter_map(RowCopy::value);
            let mut uploads = values.filter_map(|value| value.content.live()?.upload());
            uploads.any(|upload| matches!(upload.state, UploadState::Open | UploadState::Completing(_)))
        };
        has_bucket && versions.rows.keys_in_all_shards(upload).iter().any(is_open)
    }
}
