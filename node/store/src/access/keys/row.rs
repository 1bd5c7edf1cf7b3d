//! Encodes and decodes an access key's row: the base record that every release can read, plus extension fields for the
//! expiry time, operator access, rate limits and provenance.
//!
//! A key without extension fields uses the base format. An extended row raises the data format, so that no binary opens
//! a key whose restrictions it cannot enforce.
//!
//! Versions before format 13 skip unknown fields, and would ignore a `Deny`. The row of a role, or of a key under
//! policies, is therefore *hidden* from them: it is wrapped in an entry, so that they treat the key as deleted.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use trellis_cluster::{decode, encode, identity_payload, identity_text};
use trellis_s3api::bucket::Rate;
use trellis_spec::row::{AccessKey, Base, Blob, Entry, Extended, KeyRights, Row};

use super::Provenance;
use crate::access::identity::Attachments;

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
/// The field for the key's policies and groups: [`Attachments`] as JSON. It hides the row.
pub const ATTACHMENTS: u16 = 6;
/// The field that marks a role, with its data as JSON. It hides the row.
pub const ROLE: u16 = 7;
/// An empty field that hides the row of a child key whose parent has policies.
pub const HIDDEN: u16 = 8;
/// The field for the description of a role, as text. It is not part of [`ROLE`], because a node lets nobody assume
/// a role whose data has an unknown member.
pub const DESCRIPTION: u16 = 9;
/// An empty field that marks a user that has no secret. Version 0.6.0 ignores it, so the row's secret must be a
/// random one that was never shown.
pub const NO_SECRET: u16 = 10;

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
    /// The policies and groups of the key.
    pub attachments: Attachments,
    /// The data of a role; `None` for an access key.
    pub role: Option<serde_json::Value>,
    /// The fields [`DISABLED`], [`HIDDEN`], [`DESCRIPTION`] and [`NO_SECRET`], and fields that this release cannot decode,
    /// which are preserved.
    pub fields: BTreeMap<u16, Blob>,
}

/// What a new row is.
pub(crate) enum RowKind {
    /// A key that signs for itself.
    Key,
    /// A role, with its data and its policies.
    Role(serde_json::Value, Attachments),
    /// A user that has no secret.
    User,
    /// An access key of the user with this ID.
    UserKey(String),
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
            attachments: Attachments::default(),
            role: None,
            fields: BTreeMap::new(),
        }
    }

    /// Turns the row of a new key into one of this kind.
    pub(super) fn with_kind(mut self, kind: RowKind) -> Self {
        match kind {
            RowKind::Key => {}
            RowKind::Role(data, attachments) => (self.role, self.attachments) = (Some(data), attachments),
            RowKind::User => self.mark_without_secret(),
            RowKind::UserKey(user) => self.attachments.user = Some(user),
        }
        self
    }

    /// Decodes a row; `None` if it is not an access key's row.
    pub fn read(row: &Row) -> Option<Self> {
        let hidden: Option<Row> = identity_payload(row).and_then(|payload| decode(payload).ok());
        let row = hidden.as_ref().unwrap_or(row);
        let key = row.access_key()?.clone();
        let mut fields = row.extended().map(|extended| extended.fields.clone()).unwrap_or_default();
        let is_operator = fields.remove(&OPERATOR).is_some();
        let expiry = fields.remove(&EXPIRY);
        let rate = fields.remove(&RATE);
        // A rate limit in an unknown format from a later release is ignored.
        let rate = rate.and_then(|json| serde_json::from_slice(&json).ok());
        // A key whose expiry time cannot be decoded counts as expired.
        let expires_ms = expiry.map(|bytes| bytes[..].try_into().map_or(0, u64::from_le_bytes));
        let mut row = KeyRow {
            key,
            expires_ms,
            is_operator,
            rate: rate.unwrap_or_default(),
            provenance: take_json(&mut fields, PROVENANCE).unwrap_or_default(),
            attachments: take_json(&mut fields, ATTACHMENTS).unwrap_or_default(),
            role: take_json(&mut fields, ROLE),
            fields,
        };
        // A release that did not know child keys or users' keys may have stored permissions, a rate limit or a name.
        if row.provenance.parent.is_some() || row.attachments.user.is_some() {
            (row.is_operator, row.key.rights, row.rate) = (false, KeyRights::None, Rate::default());
        }
        if row.attachments.user.is_some() {
            row.key.name.clear();
        }
        Some(row)
    }

    /// Whether the row has a permission or a rate limit that a child key must not have. A child key is one that the
    /// owner of a bucket has created for that bucket.
    pub fn exceeds_child(&self) -> bool {
        self.is_operator || self.key.rights != KeyRights::None || !self.rate.is_unset()
    }

    /// Whether the row's secret may verify a signature or a session.
    pub(crate) fn has_secret(&self) -> bool {
        !self.fields.contains_key(&NO_SECRET)
    }

    /// Sets [`NO_SECRET`].
    pub(super) fn mark_without_secret(&mut self) {
        self.fields.insert(NO_SECRET, Blob::from(&[][..]));
    }

    /// Whether the key has expired at this time. A disabled key always has.
    pub(super) fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }

    /// Whether a field that may restrict the key cannot be parsed, so that the key must be rejected.
    pub(crate) fn is_unreadable(&self) -> bool {
        [PROVENANCE, ATTACHMENTS, ROLE].iter().any(|field| self.fields.contains_key(field))
    }

    /// Whether other keys can inherit the policies of this one.
    pub(crate) fn can_be_inherited(&self) -> bool {
        let has_parent = self.provenance.parent.is_some() || self.attachments.inherits_from.is_some();
        !has_parent && self.role.is_none() && self.attachments.user.is_none() && !self.is_unreadable()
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
        if !self.attachments.is_empty() {
            let json = serde_json::to_vec(&self.attachments).expect("all of its keys are strings");
            fields.insert(ATTACHMENTS, Blob::from(&json[..]));
        }
        if let Some(role) = self.role {
            fields.insert(ROLE, Blob::from(role.to_string().as_bytes()));
        }
        if fields.is_empty() {
            return Row::AccessKey(self.key);
        }
        let is_hidden = [ATTACHMENTS, ROLE, HIDDEN].iter().any(|field| fields.contains_key(field));
        let row = Row::Extended(Extended { base: Base::AccessKey(self.key), document: None, fields });
        if is_hidden { Row::Entry(Entry { text: identity_text(&encode(&row)) }) } else { row }
    }
}

/// Parses and removes a field. One that cannot be parsed stays.
fn take_json<T: DeserializeOwned>(fields: &mut BTreeMap<u16, Blob>, field: u16) -> Option<T> {
    let value = serde_json::from_slice(fields.get(&field)?).ok()?;
    fields.remove(&field);
    Some(value)
}
