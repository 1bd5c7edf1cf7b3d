//! The state that the client of a restore passes from one request to the next.

use std::fmt;
use std::ops::Bound;

use base64_simd::URL_SAFE_NO_PAD;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{KEY_MAX_BYTES, Timestamp};
use trellis_s3api::store::versions::VersionBound;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    /// The time of the first request. Versions that are newer are not replaced.
    pub started: Timestamp,
    pub from: VersionBound,
}

impl Cursor {
    pub(super) fn first(started: Timestamp) -> Cursor {
        let from = VersionBound::Key(Bound::Unbounded);
        Cursor { started, from }
    }

    pub fn parse(text: &str) -> Result<Cursor, StoreError> {
        Cursor::decode(text).ok_or_else(|| {
            let message = "the cursor is not valid; send the cursor of the previous response, or none to start over";
            StoreError::InvalidRequest(message.to_owned())
        })
    }

    fn decode(text: &str) -> Option<Cursor> {
        let text = String::from_utf8(URL_SAFE_NO_PAD.decode_to_vec(text).ok()?).ok()?;
        let (started, rest) = text.split_once(' ')?;
        // A bound can be the successor of the longest key.
        let (position, key) = rest.split_once(' ').filter(|(_, key)| key.len() <= KEY_MAX_BYTES + 1)?;
        let from = match position {
            ">=" => VersionBound::Key(Bound::Included(key.to_owned())),
            ">" => VersionBound::Key(Bound::Excluded(key.to_owned())),
            version => VersionBound::After(key.to_owned(), VersionId::parse(version)?),
        };
        let started = Timestamp::from_ms(started.parse().ok()?);
        Some(Cursor { started, from })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (position, key) = match &self.from {
            VersionBound::Key(Bound::Unbounded) => (">=", ""),
            VersionBound::Key(Bound::Included(key)) => (">=", key.as_str()),
            VersionBound::Key(Bound::Excluded(key)) => (">", key.as_str()),
            VersionBound::After(key, version) => (version.as_str(), key.as_str()),
        };
        f.write_str(&URL_SAFE_NO_PAD.encode_to_string(format!("{} {position} {key}", self.started.ms())))
    }
}
