//! Causality tokens and seen markers, which [K2V](super) clients keep between requests, and their text form. Both are
//! sets of [dots](Dot), which identify writes.
//!
//! The text is base64url without padding of a format byte, a four-byte checksum, and a group for each process: its
//! eight bytes, a count, and that many varints. Each varint is the distance from the previous number. A token lists the
//! numbers of its dots, and a marker the first and last number of each [run](Run). A marker's date is one more dot,
//! of a reserved process. A node of 0.5.0 takes it for a write, and copies it to the next marker.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use blake2::digest::consts::U4;
use blake2::{Blake2b, Digest};
use serde::{Deserialize, Serialize};

use super::vector::{Dot, Run, VersionVector};
use crate::flaw::{Flaw, Rules};
use crate::stamp::Incarnation;

/// The maximum length of a token's text. It is enough for 4,000 values, even if a different process wrote each one.
pub const TOKEN_CHARS_MAX: usize = 1 << 16;
/// The maximum length of a marker's text.
pub const MARKER_CHARS_MAX: usize = 1 << 20;

const TOKEN_OF_TOMBSTONES: u8 = 0x10;
const TOKEN_OF_LIVE_VALUES: u8 = 0x11;
const MARKER: u8 = 0x20;
/// The process whose dot is the date of a marker. Those of writes are random.
const DATE: Incarnation = Incarnation(u64::MAX);
const HEADER_BYTES: usize = 5;
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// The dots of the values that a client was shown. The default token covers nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token {
    dots: Vec<Dot>,
    pub(super) has_live_value: bool,
}

/// The dots that a range poll no longer needs to report to its client. It is valid for the same or a smaller range.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Marker(pub(super) VersionVector);

/// A marker as its client has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatedMarker {
    /// The writes that the client has seen.
    pub seen: Marker,
    /// The time from which its [lifetime](super::MarkerLifetime) counts, in milliseconds since the Unix epoch. The markers
    /// of 0.5.0 have none.
    pub date_ms: Option<u64>,
}

/// The reason why a text is not a token or a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The text has more than this many characters.
    TooLong(usize),
    /// The text was changed, or was not issued by Trellis for this purpose.
    Malformed,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeError::TooLong(limit) => write!(f, "it is longer than {limit} characters")?,
            DecodeError::Malformed => f.write_str("it was truncated, modified or not issued by Trellis")?,
        }
        f.write_str("; read again to get a new one")
    }
}

impl core::error::Error for DecodeError {}

impl Token {
    /// `dots` must be strictly ascending.
    pub(super) fn new(dots: Vec<Dot>, has_live_value: bool) -> Self {
        Token { dots, has_live_value }
    }

    /// The dots, in ascending order.
    pub fn dots(&self) -> &[Dot] {
        &self.dots
    }

    /// Whether a poll with this token must report an item that has these distinct dots.
    ///
    /// A dot that only the token has counts as well, because its deletion may already have been purged. That is
    /// irrelevant if the client saw only tombstones.
    pub fn is_outdated_by<R: Rules>(&self, dots: impl IntoIterator<Item = Dot>) -> bool {
        let mut common = 0;
        for dot in dots {
            if self.dots.binary_search(&dot).is_err() {
                return true;
            }
            common += 1;
        }
        common < self.dots.len() && self.has_live_value && !R::has_flaw(Flaw::PollIgnoresPurgedValue)
    }

    /// Returns the text for the client.
    pub fn encode(&self) -> String {
        let format = if self.has_live_value { TOKEN_OF_LIVE_VALUES } else { TOKEN_OF_TOMBSTONES };
        encode(format, &self.dots)
    }

    /// Parses a client's text.
    pub fn decode(text: &str) -> Result<Self, DecodeError> {
        let (format, dots) = decode(text, TOKEN_CHARS_MAX)?;
        let is_token = matches!(format, TOKEN_OF_TOMBSTONES | TOKEN_OF_LIVE_VALUES) && dots.is_sorted_by(|a, b| a < b);
        let token = Token::new(dots, format == TOKEN_OF_LIVE_VALUES);
        is_token.then_some(token).ok_or(DecodeError::Malformed)
    }
}

impl Marker {
    /// Whether a range poll with this marker must report an item that has these dots.
    pub fn is_outdated_by(&self, dots: impl IntoIterator<Item = Dot>) -> bool {
        dots.into_iter().any(|dot| !self.0.contains(dot))
    }

    /// Whether no item of a replica with this vector can outdate the marker.
    pub fn covers(&self, vector: &VersionVector) -> bool {
        self.0.contains_all(vector)
    }

    /// Returns the text for the client.
    pub fn encode(&self) -> String {
        let ends = |run: &Run| [run.first, run.last].map(|number| Dot { by: run.by, number });
        encode(MARKER, &self.0.runs().iter().flat_map(ends).collect::<Vec<_>>())
    }

    /// Parses a client's text.
    pub fn decode(text: &str) -> Result<Self, DecodeError> {
        let (MARKER, ends) = decode(text, MARKER_CHARS_MAX)? else {
            return Err(DecodeError::Malformed);
        };
        let run = |ends: &[Dot]| match *ends {
            [first, last] if first.by == last.by => Ok(Run { by: first.by, first: first.number, last: last.number }),
            _ => Err(DecodeError::Malformed),
        };
        let runs: Vec<Run> = ends.chunks(2).map(run).collect::<Result<_, _>>()?;
        Ok(Marker(runs.into()))
    }
}

impl DatedMarker {
    /// Returns the text for the client.
    pub fn encode(&self) -> String {
        let mut marker = self.seen.clone();
        if let Some(number) = self.date_ms {
            marker.0.insert(Dot { by: DATE, number });
        }
        marker.encode()
    }

    /// Parses a client's text.
    pub fn decode(text: &str) -> Result<Self, DecodeError> {
        let marker = Marker::decode(text)?;
        let (dates, writes): (Vec<Run>, Vec<Run>) = marker.0.runs().iter().partition(|run| run.by == DATE);
        Ok(DatedMarker { seen: Marker(writes.into()), date_ms: dates.first().map(|run| run.first) })
    }
}

/// Encodes ascending dots.
pub(super) fn encode(format: u8, dots: &[Dot]) -> String {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + size_of_val(dots));
    bytes.extend([format, 0, 0, 0, 0]);
    for group in dots.chunk_by(|a, b| a.by == b.by) {
        bytes.extend(group[0].by.0.to_be_bytes());
        put_varint(&mut bytes, group.len() as u64);
        let mut previous = 0;
        for dot in group {
            put_varint(&mut bytes, dot.number - previous);
            previous = dot.number;
        }
    }
    let checksum = Blake2b::<U4>::digest(&bytes);
    bytes[1..HEADER_BYTES].copy_from_slice(&checksum);
    let mut text = String::with_capacity(4 * bytes.len().div_ceil(3));
    for chunk in bytes.chunks(3) {
        let bits = (chunk.iter().zip([16, 8, 0])).fold(0, |bits, (byte, shift)| bits | usize::from(*byte) << shift);
        let shifts = [18, 12, 6, 0].into_iter().take(chunk.len() + 1);
        text.extend(shifts.map(|shift| char::from(ALPHABET[bits >> shift & 63])));
    }
    text
}

fn decode(text: &str, chars_max: usize) -> Result<(u8, Vec<Dot>), DecodeError> {
    if text.len() > chars_max {
        return Err(DecodeError::TooLong(chars_max));
    }
    // Encoding the result again verifies the checksum, and rejects every other spelling of the same dots.
    let parsed = parse(text).filter(|(format, dots)| dots.is_sorted() && encode(*format, dots) == text);
    parsed.ok_or(DecodeError::Malformed)
}

fn parse(text: &str) -> Option<(u8, Vec<Dot>)> {
    let mut bytes = Vec::new();
    for chunk in text.as_bytes().chunks(4) {
        let mut bits = 0;
        for (letter, shift) in chunk.iter().zip([18, 12, 6, 0]) {
            bits |= ALPHABET.iter().position(|other| other == letter)? << shift;
        }
        bytes.extend([16, 8, 0].iter().take(chunk.len() - 1).map(|shift| (bits >> shift) as u8));
    }
    let (header, mut rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    let mut dots = Vec::new();
    while !rest.is_empty() {
        let (by, after) = rest.split_first_chunk()?;
        rest = after;
        let by = Incarnation(u64::from_be_bytes(*by));
        let mut number = 0_u64;
        for _ in 0..take_varint(&mut rest)? {
            number = number.checked_add(take_varint(&mut rest)?)?;
            dots.push(Dot { by, number });
        }
    }
    Some((header[0], dots))
}

fn put_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
