//! An access key's row: what every version knows of a key, when it ends, whether its holder runs the cluster, and how much it
//! may ask for.
//!
//! A key of which nothing of this is said has the row that it always had. Older nodes cannot read the others, so none of them lets in
//! who is out.

use std::collections::BTreeMap;

use trellis_s3api::bucket::Rate;
use trellis_spec::row::{AccessKey, Base, Blob, Extended, KeyRights, Row};

use super::Provenance;

/// Milliseconds since the Unix epoch, as eight bytes, little endian (`docs/development/format-changes.md`).
pub const ENDS: u16 = 1;
/// Nothing: that it is there says that the key is an operator's.
pub const OPERATES: u16 = 2;
/// A [`Rate`] as JSON.
pub const RATE: u16 = 3;
/// A [`Provenance`] as JSON.
pub const PROVENANCE: u16 = 4;

/// All that an access key's row says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRow {
    pub key: AccessKey,
    /// From this moment on it is of no use: milliseconds since the Unix epoch.
    pub ends_ms: Option<u64>,
    /// Whether it may use the admin API.
    pub operates: bool,
    /// How much it may ask for in a second.
    pub rate: Rate,
    /// Who created the key, and for which bucket.
    pub provenance: Provenance,
    /// Those of later versions are kept.
    pub fields: BTreeMap<u16, Blob>,
}

impl KeyRow {
    /// That of a new key.
    pub fn new(key: AccessKey, operates: bool, provenance: Provenance) -> Self {
        KeyRow {
            key,
            ends_ms: None,
            operates,
            rate: Rate::default(),
            provenance,
            fields: BTreeMap::new(),
        }
    }

    pub fn read(row: &Row) -> Option<Self> {
        let key = row.access_key()?.clone();
        let mut fields = row
            .extended()
            .map(|extended| extended.fields.clone())
            .unwrap_or_default();
        let operates = fields.remove(&OPERATES).is_some();
        let ends = fields.remove(&ENDS);
        let rate = fields.remove(&RATE);
        // One that a later version wrote, and that cannot be read, is none.
        let rate = rate.and_then(|json| serde_json::from_slice(&json).ok());
        // An end that cannot be read has come.
        let ends_ms = ends.map(|bytes| bytes[..].try_into().map_or(0, u64::from_le_bytes));
        let provenance = fields
            .get(&PROVENANCE)
            .and_then(|json| serde_json::from_slice(json).ok());
        if provenance.is_some() {
            fields.remove(&PROVENANCE);
        }
        let mut row = KeyRow {
            key,
            ends_ms,
            operates,
            rate: rate.unwrap_or_default(),
            provenance: provenance.unwrap_or_default(),
            fields,
        };
        // An older version, which ignores parents, may have set these.
        if row.provenance.parent.is_some() {
            (row.operates, row.key.rights, row.rate) = (false, KeyRights::None, Rate::default());
        }
        Some(row)
    }

    /// Whether the row has a permission or a rate limit that a child key must not have.
    pub fn exceeds_child(&self) -> bool {
        self.operates || self.key.rights != KeyRights::None || !self.rate.is_unset()
    }

    /// Whether the provenance cannot be parsed. It may restrict the key, so the key must be rejected.
    pub(super) fn has_unreadable_provenance(&self) -> bool {
        self.fields.contains_key(&PROVENANCE)
    }

    pub fn write(self) -> Row {
        let mut fields = self.fields;
        if let Some(ends_ms) = self.ends_ms {
            fields.insert(ENDS, Blob::from(&ends_ms.to_le_bytes()[..]));
        }
        if self.operates {
            fields.insert(OPERATES, Blob::from(&[][..]));
        }
        if !self.rate.is_unset() {
            let json = serde_json::to_vec(&self.rate).expect("it has only texts as keys");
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
