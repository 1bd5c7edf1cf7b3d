//! The checksums of S3: their values, text forms, incremental computation, and combination across parts.

pub(crate) mod batch;
mod combine;

use std::hash::Hasher as _;

use crc_fast::CrcAlgorithm;
use serde::{Deserialize, Serialize};
use sha1::Digest as _;
use trellis_md5::Md5;
use twox_hash::{XxHash3_64, XxHash3_128, XxHash64};

/// A checksum algorithm of S3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Algorithm {
    /// CRC-32 (ISO HDLC).
    Crc32,
    /// CRC-32C (Castagnoli).
    Crc32c,
    /// CRC-64/NVME, the default if the client specifies no algorithm.
    Crc64Nvme,
    /// SHA-1.
    Sha1,
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
    /// MD5.
    Md5,
    /// XXH64 with the seed 0.
    Xxhash64,
    /// XXH3 with 64 bits and the seed 0.
    Xxhash3,
    /// XXH3 with 128 bits and the seed 0.
    Xxhash128,
}

/// A checksum: the algorithm and the bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Checksum {
    /// CRC-32.
    Crc32(u32),
    /// CRC-32C.
    Crc32c(u32),
    /// CRC-64/NVME.
    Crc64Nvme(u64),
    /// SHA-1.
    Sha1([u8; 20]),
    /// SHA-256.
    Sha256([u8; 32]),
    /// SHA-512.
    Sha512(#[serde(with = "halves")] [u8; 64]),
    /// MD5.
    Md5([u8; 16]),
    /// XXH64.
    Xxhash64(u64),
    /// XXH3 with 64 bits.
    Xxhash3(u64),
    /// XXH3 with 128 bits.
    Xxhash128(u128),
}

/// What the checksum of a multipart object covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ChecksumKind {
    /// The bytes of the object.
    FullObject,
    /// The concatenated checksums of the parts.
    Composite,
}

/// The checksum of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectChecksum {
    /// The value. For [`ChecksumKind::Composite`], responses append `-` and the number of parts.
    pub value: Checksum,
    /// What the checksum covers.
    pub kind: ChecksumKind,
}

/// The length and hashes of a body. They exist only for a body that ended without an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digests {
    /// The length in bytes.
    pub size: u64,
    /// The MD5 or, for SSE-KMS and SSE-C, a keyed hash of it, because S3 does not reveal the MD5 of such objects.
    pub md5: [u8; 16],
    /// The checksum that the client requested (CRC64NVME by default), followed by those that the store requested.
    pub checksums: Vec<Checksum>,
    /// For a part, the response headers that describe its encryption.
    pub encryption: Vec<(&'static str, String)>,
}

/// An incremental checksum computation.
#[derive(Clone)]
pub struct Hasher(State);

#[derive(Clone)]
enum State {
    Crc(Crc, crc_fast::Digest),
    Sha1(sha1::Sha1),
    Sha256(aws_lc_rs::digest::Context),
    Sha512(sha2::Sha512),
    Md5(Md5),
    Xxhash64(XxHash64),
    Xxhash3(XxHash3_64),
    Xxhash128(XxHash3_128),
}

impl Algorithm {
    /// All algorithms.
    pub const ALL: [Algorithm; 10] = [
        Algorithm::Crc32,
        Algorithm::Crc32c,
        Algorithm::Crc64Nvme,
        Algorithm::Sha1,
        Algorithm::Sha256,
        Algorithm::Sha512,
        Algorithm::Md5,
        Algorithm::Xxhash64,
        Algorithm::Xxhash3,
        Algorithm::Xxhash128,
    ];

    /// The algorithm's name, and the header and the XML element that carry its value.
    const fn names(self) -> [&'static str; 3] {
        match self {
            Algorithm::Crc32 => ["CRC32", "x-amz-checksum-crc32", "ChecksumCRC32"],
            Algorithm::Crc32c => ["CRC32C", "x-amz-checksum-crc32c", "ChecksumCRC32C"],
            Algorithm::Crc64Nvme => ["CRC64NVME", "x-amz-checksum-crc64nvme", "ChecksumCRC64NVME"],
            Algorithm::Sha1 => ["SHA1", "x-amz-checksum-sha1", "ChecksumSHA1"],
            Algorithm::Sha256 => ["SHA256", "x-amz-checksum-sha256", "ChecksumSHA256"],
            Algorithm::Sha512 => ["SHA512", "x-amz-checksum-sha512", "ChecksumSHA512"],
            Algorithm::Md5 => ["MD5", "x-amz-checksum-md5", "ChecksumMD5"],
            Algorithm::Xxhash64 => ["XXHASH64", "x-amz-checksum-xxhash64", "ChecksumXXHASH64"],
            Algorithm::Xxhash3 => ["XXHASH3", "x-amz-checksum-xxhash3", "ChecksumXXHASH3"],
            Algorithm::Xxhash128 => ["XXHASH128", "x-amz-checksum-xxhash128", "ChecksumXXHASH128"],
        }
    }

    /// The name in `x-amz-checksum-algorithm`.
    pub const fn name(self) -> &'static str {
        let [name, _, _] = self.names();
        name
    }

    /// Parses a name, ignoring case.
    pub fn parse(name: &str) -> Option<Algorithm> {
        Algorithm::ALL.into_iter().find(|algorithm| algorithm.name().eq_ignore_ascii_case(name))
    }

    /// The header or trailer that carries the checksum.
    pub const fn header(self) -> &'static str {
        let [_, header, _] = self.names();
        header
    }

    /// The XML element that carries the checksum.
    pub const fn element(self) -> &'static str {
        let [_, _, element] = self.names();
        element
    }

    /// The checksum type of a multipart upload that does not specify one.
    pub fn default_kind(self) -> ChecksumKind {
        if self == Algorithm::Crc64Nvme { ChecksumKind::FullObject } else { ChecksumKind::Composite }
    }

    /// Whether S3 supports this checksum type for multipart uploads. Only CRCs can be combined into a full-object
    /// checksum, and CRC64NVME supports no other type.
    pub fn supports(self, kind: ChecksumKind) -> bool {
        match self {
            Algorithm::Crc64Nvme => kind == ChecksumKind::FullObject,
            Algorithm::Crc32 | Algorithm::Crc32c => true,
            Algorithm::Sha1
            | Algorithm::Sha256
            | Algorithm::Sha512
            | Algorithm::Md5
            | Algorithm::Xxhash64
            | Algorithm::Xxhash3
            | Algorithm::Xxhash128 => kind == ChecksumKind::Composite,
        }
    }

    /// Starts a computation.
    pub fn hasher(self) -> Hasher {
        Hasher(match self {
            Algorithm::Crc32 => Crc::Crc32.start(),
            Algorithm::Crc32c => Crc::Crc32c.start(),
            Algorithm::Crc64Nvme => Crc::Crc64Nvme.start(),
            Algorithm::Sha1 => State::Sha1(sha1::Sha1::new()),
            Algorithm::Sha256 => State::Sha256(aws_lc_rs::digest::Context::new(&aws_lc_rs::digest::SHA256)),
            Algorithm::Sha512 => State::Sha512(sha2::Sha512::new()),
            Algorithm::Md5 => State::Md5(Md5::default()),
            Algorithm::Xxhash64 => State::Xxhash64(XxHash64::with_seed(0)),
            Algorithm::Xxhash3 => State::Xxhash3(XxHash3_64::new()),
            Algorithm::Xxhash128 => State::Xxhash128(XxHash3_128::new()),
        })
    }
}

impl Hasher {
    /// Hashes the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        match &mut self.0 {
            State::Crc(_, digest) => digest.update(bytes),
            State::Sha1(digest) => digest.update(bytes),
            State::Sha256(digest) => digest.update(bytes),
            State::Sha512(digest) => digest.update(bytes),
            State::Md5(digest) => digest.update(bytes),
            State::Xxhash64(digest) => digest.write(bytes),
            State::Xxhash3(digest) => digest.write(bytes),
            State::Xxhash128(digest) => digest.write(bytes),
        }
    }

    /// The MD5 state, if this hasher computes MD5.
    fn md5(&mut self) -> Option<&mut Md5> {
        match &mut self.0 {
            State::Md5(md5) => Some(md5),
            State::Crc(..)
            | State::Sha1(_)
            | State::Sha256(_)
            | State::Sha512(_)
            | State::Xxhash64(_)
            | State::Xxhash3(_)
            | State::Xxhash128(_) => None,
        }
    }

    /// The algorithm that this hasher computes.
    pub fn algorithm(&self) -> Algorithm {
        match &self.0 {
            State::Crc(Crc::Crc32, _) => Algorithm::Crc32,
            State::Crc(Crc::Crc32c, _) => Algorithm::Crc32c,
            State::Crc(Crc::Crc64Nvme, _) => Algorithm::Crc64Nvme,
            State::Sha1(_) => Algorithm::Sha1,
            State::Sha256(_) => Algorithm::Sha256,
            State::Sha512(_) => Algorithm::Sha512,
            State::Md5(_) => Algorithm::Md5,
            State::Xxhash64(_) => Algorithm::Xxhash64,
            State::Xxhash3(_) => Algorithm::Xxhash3,
            State::Xxhash128(_) => Algorithm::Xxhash128,
        }
    }

    /// Returns the checksum of all input.
    pub fn finish(self) -> Checksum {
        match self.0 {
            State::Crc(kind, digest) => kind.value(digest.finalize()),
            State::Sha1(digest) => Checksum::Sha1(digest.finalize().into()),
            State::Sha256(digest) => {
                Checksum::Sha256(digest.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
            }
            State::Sha512(digest) => Checksum::Sha512(digest.finalize().into()),
            State::Md5(digest) => Checksum::Md5(digest.finish()),
            State::Xxhash64(digest) => Checksum::Xxhash64(digest.finish()),
            State::Xxhash3(digest) => Checksum::Xxhash3(digest.finish()),
            State::Xxhash128(digest) => Checksum::Xxhash128(digest.finish_128()),
        }
    }
}

/// The algorithms whose values can be combined.
#[derive(Clone, Copy)]
enum Crc {
    Crc32,
    Crc32c,
    Crc64Nvme,
}

impl Crc {
    fn algorithm(self) -> CrcAlgorithm {
        match self {
            Crc::Crc32 => CrcAlgorithm::Crc32IsoHdlc,
            Crc::Crc32c => CrcAlgorithm::Crc32Iscsi,
            Crc::Crc64Nvme => CrcAlgorithm::Crc64Nvme,
        }
    }

    fn start(self) -> State {
        State::Crc(self, crc_fast::Digest::new(self.algorithm()))
    }

    #[expect(clippy::cast_possible_truncation, reason = "a 32-bit CRC fills the lower half of the register")]
    fn value(self, register: u64) -> Checksum {
        match self {
            Crc::Crc32 => Checksum::Crc32(register as u32),
            Crc::Crc32c => Checksum::Crc32c(register as u32),
            Crc::Crc64Nvme => Checksum::Crc64Nvme(register),
        }
    }
}

impl Checksum {
    /// The checksum of `bytes`.
    pub fn of(algorithm: Algorithm, bytes: &[u8]) -> Checksum {
        let mut hasher = algorithm.hasher();
        hasher.update(bytes);
        hasher.finish()
    }

    /// The algorithm of this checksum.
    pub fn algorithm(&self) -> Algorithm {
        match self {
            Checksum::Crc32(_) => Algorithm::Crc32,
            Checksum::Crc32c(_) => Algorithm::Crc32c,
            Checksum::Crc64Nvme(_) => Algorithm::Crc64Nvme,
            Checksum::Sha1(_) => Algorithm::Sha1,
            Checksum::Sha256(_) => Algorithm::Sha256,
            Checksum::Sha512(_) => Algorithm::Sha512,
            Checksum::Md5(_) => Algorithm::Md5,
            Checksum::Xxhash64(_) => Algorithm::Xxhash64,
            Checksum::Xxhash3(_) => Algorithm::Xxhash3,
            Checksum::Xxhash128(_) => Algorithm::Xxhash128,
        }
    }

    /// The value in big-endian byte order.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Checksum::Crc32(value) | Checksum::Crc32c(value) => value.to_be_bytes().to_vec(),
            Checksum::Crc64Nvme(value) | Checksum::Xxhash64(value) | Checksum::Xxhash3(value) => {
                value.to_be_bytes().to_vec()
            }
            Checksum::Sha1(value) => value.to_vec(),
            Checksum::Sha256(value) => value.to_vec(),
            Checksum::Sha512(value) => value.to_vec(),
            Checksum::Md5(value) => value.to_vec(),
            Checksum::Xxhash128(value) => value.to_be_bytes().to_vec(),
        }
    }

    /// The value in Base64, as in headers and XML.
    pub fn to_base64(&self) -> String {
        base64_simd::STANDARD.encode_to_string(self.to_bytes())
    }

    /// Parses a value; `None` if it is not Base64 of the algorithm's length.
    pub fn from_base64(algorithm: Algorithm, text: &str) -> Option<Checksum> {
        let bytes = base64_simd::STANDARD.decode_to_vec(text).ok()?;
        Some(match algorithm {
            Algorithm::Crc32 => Checksum::Crc32(u32::from_be_bytes(bytes.try_into().ok()?)),
            Algorithm::Crc32c => Checksum::Crc32c(u32::from_be_bytes(bytes.try_into().ok()?)),
            Algorithm::Crc64Nvme => Checksum::Crc64Nvme(u64::from_be_bytes(bytes.try_into().ok()?)),
            Algorithm::Sha1 => Checksum::Sha1(bytes.try_into().ok()?),
            Algorithm::Sha256 => Checksum::Sha256(bytes.try_into().ok()?),
            Algorithm::Sha512 => Checksum::Sha512(bytes.try_into().ok()?),
            Algorithm::Md5 => Checksum::Md5(bytes.try_into().ok()?),
            Algorithm::Xxhash64 => Checksum::Xxhash64(u64::from_be_bytes(bytes.try_into().ok()?)),
            Algorithm::Xxhash3 => Checksum::Xxhash3(u64::from_be_bytes(bytes.try_into().ok()?)),
            Algorithm::Xxhash128 => Checksum::Xxhash128(u128::from_be_bytes(bytes.try_into().ok()?)),
        })
    }

    /// The checksum of the bytes of `self` followed by `len` bytes whose checksum is `next`; `None` if the two differ
    /// in algorithm or it is not a CRC.
    pub fn combine(self, next: Checksum, len: u64) -> Option<Checksum> {
        let (crc, a, b) = match (self, next) {
            (Checksum::Crc32(a), Checksum::Crc32(b)) => (Crc::Crc32, a.into(), b.into()),
            (Checksum::Crc32c(a), Checksum::Crc32c(b)) => (Crc::Crc32c, a.into(), b.into()),
            (Checksum::Crc64Nvme(a), Checksum::Crc64Nvme(b)) => (Crc::Crc64Nvme, a, b),
            _ => return None,
        };
        Some(crc.value(crc.combine(a, b, len)))
    }
}

/// Serialises 64 bytes as two halves, because `serde` supports arrays of at most 32 elements.
mod halves {
    use std::array::from_fn;

    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8; 64], serializer: S) -> Result<S::Ok, S::Error> {
        let halves: [[u8; 32]; 2] = from_fn(|half| from_fn(|index| bytes[half * 32 + index]));
        halves.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u8; 64], D::Error> {
        let halves = <[[u8; 32]; 2]>::deserialize(deserializer)?;
        Ok(from_fn(|index| halves[index / 32][index % 32]))
    }
}

impl ObjectChecksum {
    /// Formats the checksum for a response. `parts` is the object's number of parts.
    pub fn to_text(&self, parts: usize) -> String {
        match self.kind {
            ChecksumKind::FullObject => self.value.to_base64(),
            ChecksumKind::Composite => format!("{}-{parts}", self.value.to_base64()),
        }
    }
}

/// Removes the part count that [`ObjectChecksum::to_text`] may have appended.
pub(crate) fn without_parts(text: &str) -> &str {
    text.split_once('-').map_or(text, |(value, _)| value)
}

impl ChecksumKind {
    /// The name in `x-amz-checksum-type`.
    pub fn name(self) -> &'static str {
        match self {
            ChecksumKind::FullObject => "FULL_OBJECT",
            ChecksumKind::Composite => "COMPOSITE",
        }
    }

    /// The inverse of [`name`](Self::name).
    pub fn parse(name: &str) -> Option<ChecksumKind> {
        [ChecksumKind::FullObject, ChecksumKind::Composite].into_iter().find(|kind| kind.name() == name)
    }
}

impl Digests {
    /// The checksum in `algorithm`, if it was computed.
    pub fn checksum(&self, algorithm: Algorithm) -> Option<Checksum> {
        self.checksums.iter().copied().find(|checksum| checksum.algorithm() == algorithm)
    }

    /// The checksum to store with a single-part object: the one that the client requested.
    pub fn object_checksum(&self) -> Option<ObjectChecksum> {
        self.checksums.first().map(|&value| ObjectChecksum { value, kind: ChecksumKind::FullObject })
    }
}

#[cfg(test)]
mod tests;

/// The SHA-256 of `bytes`. On CPUs without SHA instructions, `aws-lc-rs` computes it faster than `sha2`.
pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes);
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}
