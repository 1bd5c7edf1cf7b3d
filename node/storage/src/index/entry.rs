//! Index entries and their encoding.

use bytes::Bytes;

use trellis_env::tags::table::{INLINE_BODIES, ITEM_VALUES};

use super::IndexError;
use crate::log::RecordLocation;

/// Metadata up to this size is also stored in the index.
pub(crate) const METADATA_MAX_BYTES: usize = 8 << 10;
/// The limit for the values of K2V items, which every merge would copy. Earlier releases applied it to metadata too.
pub(crate) const SMALL_VALUE_MAX_BYTES: usize = 512;

/// Flags in the first byte of a slot (an encoded entry or removal).
const LIVE: u8 = 1;
const HAS_VALUE: u8 = 2;
const SHADOWS: u8 = 4;

/// The index entry of a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub location: RecordLocation,
    /// The value, if it is small and not an inline body (the content of a small object).
    pub value: Option<Bytes>,
}

impl Entry {
    /// The entry for a row with this key, log location and value.
    pub(crate) fn new(key: &[u8], location: RecordLocation, value: &Bytes, metadata_max_bytes: usize) -> Self {
        let is_stored_in_index = match key.first() {
            Some(&INLINE_BODIES) => false,
            Some(&ITEM_VALUES) => value.len() <= SMALL_VALUE_MAX_BYTES,
            Some(_) | None => value.len() <= metadata_max_bytes,
        };
        Self { location, value: is_stored_in_index.then(|| value.clone()) }
    }
}

/// An encoded entry or removal, with a flag for whether it *shadows* (overrides) an entry with the same key in an older
/// run of the LSM tree. A removal that shadows nothing is not stored.
#[derive(Clone, Copy)]
pub(super) struct Slot<'a>(pub(super) &'a [u8]);

impl Slot<'_> {
    pub(super) fn encode(entry: Option<&Entry>, shadows: bool) -> Vec<u8> {
        let shadows = if shadows { SHADOWS } else { 0 };
        let Some(Entry { location, value }) = entry else {
            return vec![shadows];
        };
        let flags = shadows | LIVE | if value.is_some() { HAS_VALUE } else { 0 };
        let header = (flags, location.segment, location.offset, location.bytes);
        let mut buffer = [0; 21];
        let header = postcard::to_slice(&header, &mut buffer).expect("the buffer fits the largest numbers");
        [header, value.as_deref().unwrap_or_default()].concat()
    }

    /// Decodes a slot without copying its value. Returns `None` for a removal.
    pub(super) fn decode(slot: &Bytes) -> Result<Option<Entry>, IndexError> {
        if !Slot(slot).is_live() {
            return Ok(None);
        }
        let ((segment, offset, bytes), value) = postcard::take_from_bytes(&slot[1..]).map_err(IndexError::new)?;
        Ok(Some(Entry {
            location: RecordLocation { segment, offset, bytes },
            value: Slot(slot).has(HAS_VALUE).then(|| slot.slice_ref(value)),
        }))
    }

    pub(super) fn set_shadows(slot: &mut [u8], shadows: bool) {
        slot[0] = if shadows { slot[0] | SHADOWS } else { slot[0] & !SHADOWS };
    }

    pub(super) fn is_live(self) -> bool {
        self.has(LIVE)
    }

    pub(super) fn shadows(self) -> bool {
        self.has(SHADOWS)
    }

    fn has(self, flag: u8) -> bool {
        self.0.first().is_some_and(|flags| flags & flag != 0)
    }
}
