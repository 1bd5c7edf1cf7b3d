//! Encodes and decodes a bucket's row: the base record that every release can read, plus settings and extension fields.
//!
//! A bucket without settings or fields uses the base format. Any other bucket has an extended row, which raises the
//! data format: a binary that cannot enforce a bucket's policy must not serve the bucket.
//!
//! The fields hold the bucket's [shard](trellis_spec::shard) map, whether it has K2V items, whether it is coded, and
//! whether its lifecycle rules were confirmed after a [forced layout](trellis_spec::layout::Forced), which can roll the
//! row back.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_cluster::wire::CODED_FIELD;
use trellis_cluster::{
    CONTENT_ADDRESSING_FIELD, ITEMS_FIELD, LIFECYCLE_FIELD, SHARDS_FIELD, decode, decode_settings, encode,
    encode_settings,
};
use trellis_s3api::settings::{Setting, Settings};
use trellis_spec::recovery::LifecycleConfirmation;
use trellis_spec::register::OpId;
use trellis_spec::row::{Base, Blob, BlockName, Bucket, BucketState, Document, Extended, Inline, Row};
use trellis_spec::shard::ShardMap;

/// The decoded row of a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketRow {
    pub bucket: Bucket,
    pub settings: Arc<Settings>,
    /// The extension fields. Unknown fields from later releases are preserved.
    pub fields: BTreeMap<u16, Blob>,
}

impl BucketRow {
    /// A bucket without settings.
    pub fn new(bucket: Bucket) -> Self {
        BucketRow { bucket, settings: Arc::default(), fields: BTreeMap::new() }
    }

    /// A new bucket with its initial settings.
    pub(super) fn with_settings(bucket: Bucket, settings: Settings) -> Self {
        let addressing = settings.get(Setting::ContentAddressing);
        let field = addressing.map(|document| (CONTENT_ADDRESSING_FIELD, Blob::from(document.as_bytes())));
        BucketRow { bucket, fields: field.into_iter().collect(), settings: Arc::new(settings) }
    }

    /// Decodes a fully fetched row; `None` if it is not a bucket's row, or its settings cannot be decoded.
    pub fn read(row: &Row) -> Option<Self> {
        let bucket = row.bucket()?.clone();
        let Some(extended) = row.extended() else {
            return Some(BucketRow::new(bucket));
        };
        let settings = match &extended.document {
            Some(document) => decode_settings(document.text.bytes.as_ref()?)?,
            None => Settings::default(),
        };
        Some(BucketRow { bucket, settings: Arc::new(settings), fields: extended.fields.clone() })
    }

    /// Whether the bucket has, or has had, K2V items.
    pub(super) fn has_items(&self) -> bool {
        self.fields.contains_key(&ITEMS_FIELD)
    }

    /// Records in the row that the bucket has K2V items.
    pub(super) fn with_items(mut self) -> Self {
        self.fields.insert(ITEMS_FIELD, Blob::from(&[][..]));
        self
    }

    /// Whether the bucket is [coded](super::redundancy).
    pub(super) fn is_coded(&self) -> bool {
        self.fields.get(&CODED_FIELD).is_some_and(|value| value.is_empty())
    }

    pub(super) fn set_coded(&mut self, is_coded: bool) {
        if is_coded != self.is_coded() {
            let value: &[u8] = if is_coded { &[] } else { &[0] };
            self.fields.insert(CODED_FIELD, Blob::from(value));
        }
    }

    /// The shard map; `None` if it cannot be decoded.
    pub(super) fn shard_map(&self) -> Option<ShardMap> {
        match self.fields.get(&SHARDS_FIELD) {
            Some(field) => decode(field).ok(),
            None => Some(ShardMap::single(self.bucket.id)),
        }
    }

    pub(super) fn set_shard_map(&mut self, map: &ShardMap) {
        self.fields.insert(SHARDS_FIELD, Blob::from(&encode(map)[..]));
    }

    /// The newest forced layout after which the lifecycle rules were confirmed. A field that cannot be decoded confirms
    /// nothing.
    pub(super) fn lifecycle_confirmation(&self) -> LifecycleConfirmation {
        let version = self.fields.get(&LIFECYCLE_FIELD).and_then(|field| decode(field).ok());
        LifecycleConfirmation(version.unwrap_or_default())
    }

    /// Records a confirmation of the lifecycle rules. The field is omitted unless a forced layout has affected the rows
    /// of buckets.
    pub(super) fn set_lifecycle_confirmation(&mut self, confirmation: LifecycleConfirmation) {
        if confirmation == LifecycleConfirmation::default() {
            self.fields.remove(&LIFECYCLE_FIELD);
        } else {
            let field = Blob::from(&encode(&confirmation.0)[..]);
            self.fields.insert(LIFECYCLE_FIELD, field);
        }
    }

    /// Marks the bucket as being deleted by the operation `deletion_op`, and records that this deletion will also check
    /// its K2V items.
    pub(super) fn claim(&mut self, deletion_op: OpId, since_ms: u64) {
        self.bucket.state = BucketState::Deleting { by: deletion_op, since_ms };
        if let Some(field) = self.fields.get_mut(&ITEMS_FIELD) {
            *field = Blob::from(&deletion_op.0[..]);
        }
    }

    /// Encodes the row.
    pub fn write(self) -> Row {
        if self.settings.is_empty() && self.fields.is_empty() {
            return Row::Bucket(self.bucket);
        }
        let document = (!self.settings.is_empty()).then(|| {
            let text = encode_settings(&self.settings);
            Document {
                size: text.len() as u64,
                text: Inline { digest: BlockName::of(&text), bytes: Some(Blob::from(&text[..])) },
            }
        });
        Row::Extended(Extended { base: Base::Bucket(self.bucket), document, fields: self.fields })
    }
}
