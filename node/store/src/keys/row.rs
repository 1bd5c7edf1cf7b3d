//! Encodes and decodes an access key's row: the base record that every release can read, plus extension fields for the
//! expiry time, operator access, rate limits and provenance.
//!
//! A key without extension fields uses the base format. Older nodes cannot read an extended row, so they never accept a
//! key whose restrictions they cannot enforce.

use std::collections::BTreeMap;

use trellis_s3api::bucket::Rate;
use trellis_spec::row::{AccessKey, Base, Blob, Extended, KeyRights, Row};

use super::Provenance;

/// The field for the expiry time in milliseconds since the Unix epoch, as a little-endian `u64`
/// (`docs/development/format-changes.md`).
pub const EXPIRY: u16 = 1;
/// An empty field that is present if the key has operator access.
pub const OPERATOR: u16 = 2;
/// The field for the rate limits: a [`Rate`] as JSON.
pub const RATE: u16 = 3;
/// The field for the key's creator and bucket: a [`Provenance`] as JSON.
pub const PROVENANCE: u16 = 4;
/// The field of a disabled key, which keeps its real expiry while [`EXPIRY`] is 0 (`disabling.rs`).
pub const DISABLED: u16 = 5;

/// The decoded row of an access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRow {
    pub key: AccessKey,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: Option<u64>,
    /// Whether the key has full access to the admin API.
    pub is_operator: bool,
    /// The rate limits of the key on each node.
    pub rate: Rate,
    /// Who created the key, and for which bucket.
    pub provenance: Provenance,
    /// The field [`DISABLED`], and fields that this release cannot decode, which are preserved.
    pub fields: BTreeMap<u16, Blob>,
}

impl KeyRow {
    /// The row of a new key.
    pub fn new(key: AccessKey, is_operator: bool, provenance: Provenance) -> Self {
        KeyRow {
            key,
            expires_ms: None,
            is_operator,
            rate: Rate::default(),
            provenance,
            fields: BTreeMap::new(),
        }
    }

    /// Decodes a row; `None` if it is not an access key's row.
    pub fn read(row: &Row) -> Option<Self> {
        let key = row.access_key()?.clone();
        let mut fields = row
            .extended()
            .map(|extended| extended.fields.clone())
            .unwrap_or_default();
        let is_operator = fields.remove(&OPERATOR).is_some();
        let expiry = fields.remove(&EXPIRY);
        let rate = fields.remove(&RATE);
        // A rate limit in an unknown format from a later release is ignored.
        let rate = rate.and_then(|json| serde_json::from_slice(&json).ok());
        // A key whose expiry time cannot be decoded counts as expired.
        let expires_ms = expiry.map(|bytes| bytes[..].try_into().map_or(0, u64::from_le_bytes));
        let provenance = fields
            .get(&PROVENANCE)
            .and_then(|json| serde_json::from_slice(json).ok());
        if provenance.is_some() {
            fields.remove(&PROVENANCE);
        }
        let mut row = KeyRow {
            key,
            expires_ms,
            is_operator,
            rate: rate.unwrap_or_default(),
            provenance: provenance.unwrap_or_default(),
            fields,
        };
        // An older release, which does not know child keys, may have given this one permissions or a rate limit.
        if row.provenance.parent.is_some() {
            (row.is_operator, row.key.rights, row.rate) = (false, KeyRights::None, Rate::default());
        }
        Some(row)
    }

    /// Whether the row has a permission or a rate limit that a child key must not have. A child key is one that the
    /// owner of a bucket has created for that bucket.
    pub fn exceeds_child(&self) -> bool {
        self.is_operator || self.key.rights != KeyRights::None || !self.rate.is_unset()
    }

    /// Whether the provenance cannot be parsed. It may restrict the key, so the key must be rejected.
    pub(super) fn has_unreadable_provenance(&self) -> bool {
        self.fields.contains_key(&PROVENANCE)
    }

    /// Encodes the row.
    pub fn write(self) -> Row {
        let mut fields = self.fields;
        if let Some(expires_ms) = self.expires_ms {
            fields.insert(EXPIRY, Blob::from(&expires_ms.to_le_bytes()[..]));
        }
        if self.is_operator {
            fields.insert(OPERATOR, Blob::from(&[][..]));
        }
        if !self.rate.is_unset() {
            let json = serde_json::to_vec(&self.rate).expect("all of its keys are strings");
            fields.insert(RATE, Blob::from(&json[..]));
        }
        if self.provenance != Provenance::default() {
            let json = serde_json::to_vec(&self.provenance).expect("all of its keys are strings");
            fields.insert(PROVENANCE, Blob::from(&json[..]));
        }
        if fields.is_empty() {
            return Row::AccessKey(self.key);
        }
        Row::Extended(Extended {
            base: Base::AccessKey(self.key),
            document: None,
            fields,
        })
    }
}
