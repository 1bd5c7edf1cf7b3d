//! The forms in which a node can store a block.

use core::fmt;
use core::ops::{BitAnd, BitOr, Sub};
use core::str::FromStr;

use serde::{Deserialize, Serialize};

/// An erasure code, k+m: any k of its k+m fragments determine a block. k never exceeds a majority of k+m, so every
/// quorum can decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Code {
    /// 2+1.
    #[serde(rename = "2+1")]
    TwoOne,
    /// 2+2.
    #[serde(rename = "2+2")]
    TwoTwo,
    /// 3+2.
    #[serde(rename = "3+2")]
    ThreeTwo,
    /// 4+2.
    #[serde(rename = "4+2")]
    FourTwo,
}

/// The error for text that does not name a supported [`Code`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownCode;

impl Code {
    /// All supported codes.
    pub const ALL: [Code; 4] = [Code::TwoOne, Code::TwoTwo, Code::ThreeTwo, Code::FourTwo];

    /// k, the number of fragments that a read needs.
    pub const fn data(self) -> u8 {
        match self {
            Code::TwoOne | Code::TwoTwo => 2,
            Code::ThreeTwo => 3,
            Code::FourTwo => 4,
        }
    }

    /// m, the number of fragments that can be lost.
    pub const fn parity(self) -> u8 {
        match self {
            Code::TwoOne => 1,
            Code::TwoTwo | Code::ThreeTwo | Code::FourTwo => 2,
        }
    }

    /// k+m, which is also the replication factor of a layout with this code.
    pub const fn width(self) -> u8 {
        self.data() + self.parity()
    }

    /// The fragment for a slot; `None` unless the slot is below [`Self::width`].
    pub fn fragment(self, slot: u8) -> Option<Fragment> {
        (slot < self.width()).then_some(Fragment { code: self, slot })
    }

    /// All fragments, in the order of their slots. The first k are consecutive ranges of the block.
    pub fn fragments(self) -> impl Iterator<Item = Fragment> {
        (0..self.width()).map(move |slot| Fragment { code: self, slot })
    }
}

impl fmt::Display for Code {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}+{}", self.data(), self.parity())
    }
}

impl FromStr for Code {
    type Err = UnknownCode;

    fn from_str(text: &str) -> Result<Self, UnknownCode> {
        let matches = |code: &Code| text.as_bytes() == [b'0' + code.data(), b'+', b'0' + code.parity()];
        Code::ALL.into_iter().find(matches).ok_or(UnknownCode)
    }
}

impl fmt::Display for UnknownCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the supported erasure codes are 2+1, 2+2, 3+2 and 4+2")
    }
}

impl core::error::Error for UnknownCode {}

/// Identifies one fragment of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "(Code, u8)", into = "(Code, u8)")]
pub struct Fragment {
    code: Code,
    slot: u8,
}

impl Fragment {
    /// The code.
    pub fn code(self) -> Code {
        self.code
    }

    /// The position in the code, from 0.
    pub fn slot(self) -> u8 {
        self.slot
    }

    /// Whether the fragment is a range of the block, and not parity.
    pub fn is_data(self) -> bool {
        self.slot < self.code.data()
    }
}

impl TryFrom<(Code, u8)> for Fragment {
    type Error = &'static str;

    fn try_from((code, slot): (Code, u8)) -> Result<Self, Self::Error> {
        code.fragment(slot).ok_or("the code has no such slot")
    }
}

impl From<Fragment> for (Code, u8) {
    fn from(fragment: Fragment) -> Self {
        (fragment.code, fragment.slot)
    }
}

/// The part of each converted block that a layout assigns to one owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Share {
    /// A full copy.
    Copy,
    /// The fragment for the owner's slot.
    Fragment(Fragment),
    /// No data, which is the share of a witness.
    Nothing,
}

impl Share {
    /// The data that the owner needs for a reference. A code applies only to coded buckets, and a witness to all.
    #[must_use]
    pub fn needed(self, is_bucket_coded: bool) -> Share {
        match self {
            Share::Fragment(_) if !is_bucket_coded => Share::Copy,
            Share::Copy | Share::Fragment(_) | Share::Nothing => self,
        }
    }
}

/// A set of the *pieces* of one block: its copy and its fragments.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pieces(u32);

/// The bits that [`Pieces`] has for each code. They follow the bit for the copy.
const BITS_PER_CODE: u32 = 6;

impl Pieces {
    /// The empty set.
    pub const NONE: Pieces = Pieces(0);
    /// Only the copy.
    pub const COPY: Pieces = Pieces(1);

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self == Pieces::NONE
    }

    /// Whether the set includes the copy.
    pub fn has_copy(self) -> bool {
        self.contains(Share::Copy)
    }

    /// Whether the set includes exactly this share.
    pub fn contains(self, share: Share) -> bool {
        (Pieces::from(share) - self).is_empty()
    }

    /// Whether the set includes this share, or the copy from which it can be computed.
    pub fn covers(self, share: Share) -> bool {
        self.has_copy() || self.contains(share)
    }

    /// Whether these pieces determine the block.
    pub fn decodes(self) -> bool {
        let count = |code: Code| (self & code.fragments().map(Share::Fragment).collect()).0.count_ones();
        self.has_copy() || Code::ALL.into_iter().any(|code| count(code) >= u32::from(code.data()))
    }

    /// The fragments in the set.
    pub fn fragments(self) -> impl Iterator<Item = Fragment> {
        let all = Code::ALL.into_iter().flat_map(Code::fragments);
        all.filter(move |fragment| self.contains(Share::Fragment(*fragment)))
    }
}

impl From<Share> for Pieces {
    fn from(share: Share) -> Self {
        match share {
            Share::Copy => Pieces::COPY,
            Share::Fragment(Fragment { code, slot }) => Pieces(2 << (code as u32 * BITS_PER_CODE + u32::from(slot))),
            Share::Nothing => Pieces::NONE,
        }
    }
}

impl FromIterator<Share> for Pieces {
    fn from_iter<T: IntoIterator<Item = Share>>(shares: T) -> Self {
        shares.into_iter().map(Pieces::from).fold(Pieces::NONE, BitOr::bitor)
    }
}

impl BitOr for Pieces {
    type Output = Pieces;

    fn bitor(self, other: Pieces) -> Pieces {
        Pieces(self.0 | other.0)
    }
}

impl BitAnd for Pieces {
    type Output = Pieces;

    fn bitand(self, other: Pieces) -> Pieces {
        Pieces(self.0 & other.0)
    }
}

impl Sub for Pieces {
    type Output = Pieces;

    fn sub(self, other: Pieces) -> Pieces {
        Pieces(self.0 & !other.0)
    }
}

impl fmt::Debug for Pieces {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut set = formatter.debug_set();
        if self.has_copy() {
            set.entry(&format_args!("copy"));
        }
        for Fragment { code, slot } in self.fragments() {
            set.entry(&format_args!("{code}.{slot}"));
        }
        set.finish()
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::quorum::majority;

    #[test]
    fn every_majority_decodes_and_fewer_than_k_fragments_do_not() {
        let first = |code: Code, count| code.fragments().take(count).map(Share::Fragment);
        for code in Code::ALL {
            assert!(first(code, majority(code.width().into())).collect::<Pieces>().decodes());
        }
        let too_few = Code::ALL.map(|code| first(code, usize::from(code.data()) - 1));
        assert!(!too_few.into_iter().flatten().collect::<Pieces>().decodes());
    }

    #[test]
    fn fragments_of_all_codes_are_distinct_pieces() {
        for fragment in Code::ALL.into_iter().flat_map(Code::fragments) {
            let pieces = Pieces::from(Share::Fragment(fragment));
            assert!(pieces.fragments().eq([fragment]) && !pieces.has_copy());
        }
    }

    #[test]
    fn only_supported_codes_are_parsed() {
        for code in Code::ALL {
            assert_eq!(code.to_string().parse(), Ok(code));
        }
        for text in ["", "3+1", "2", "2+1+0"] {
            assert_eq!(text.parse::<Code>(), Err(UnknownCode));
        }
    }
}
