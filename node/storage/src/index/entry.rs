//! Index entries and their encoding.

use bytes::Bytes;
use trellis_env::tags::table::INLINE_BODIES;

use super::IndexError;
use crate::log::LogPosition;

/// Values up to this size are also stored in the index. The metadata of most rows is smaller.
const INDEX_VALUE_MAX_BYTES: usize = 512;

/// Bits of the first byte of a slot.
const LIVE: u8 = 1;
const HAS_VALUE: u8 = 2;
const HIDES: u8 = 4;

/// The index entry of a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub place: LogPosition,
    /// The value, if it is small and not an inline body.
    pub value: Option<Bytes>,
}

impl Entry {
    /// The entry for a row with this key, log location and value.
    pub(crate) fn new(key: &[u8], place: LogPosition, value: &Bytes) -> Self {
        let is_kept = value.len() <= INDEX_VALUE_MAX_BYTES && key.first() != Some(&INLINE_BODIES);
        Self {
            place,
            value: is_kept.then(|| value.clone()),
        }
    }
}

/// An encoded entry or removal, with a flag for whether it hides an entry of an older run. A removal that hides nothing
/// is not stored.
#[derive(Clone, Copy)]
pub(super) struct Slot<'a>(pub(super) &'a [u8]);

impl Slot<'_> {
    pub(super) fn encode(entry: Option<&Entry>, hides: bool) -> Vec<u8> {
        let hides = if hides { HIDES } else { 0 };
        let Some(Entry { place, value }) = entry else {
            return vec![hides];
        };
        let flags = hides | LIVE | if value.is_some() { HAS_VALUE } else { 0 };
        let (head, mut buffer) = ((flags, place.segment, place.offset, place.bytes), [0; 21]);
        let head = postcard::to_slice(&head, &mut buffer).expect("the buffer fits the largest numbers");
        [head, value.as_deref().unwrap_or_default()].concat()
    }

    /// Decodes a slot without copying its value. Returns `None` for a removal.
    pub(super) fn decode(slot: &Bytes) -> Result<Option<Entry>, IndexError> {
        if !Slot(slot).is_live() {
            return Ok(None);
        }
        let ((segment, offset, bytes), value) = postcard::take_from_bytes(&slot[1..]).map_err(IndexError::new)?;
        Ok(Some(Entry {
            place: LogPosition { segment, offset, bytes },
            value: Slot(slot).has(HAS_VALUE).then(|| slot.slice_ref(value)),
        }))
    }

    pub(super) fn set_hides(slot: &mut [u8], hides: bool) {
        slot[0] = if hides { slot[0] | HIDES } else { slot[0] & !HIDES };
    }

    pub(super) fn is_live(self) -> bool {
        self.has(LIVE)
    }

    pub(super) fn hides(self) -> bool {
        self.has(HIDES)
    }

    fn has(self, flag: u8) -> bool {
        self.0.first().is_some_and(|flags| flags & flag != 0)
    }
}
