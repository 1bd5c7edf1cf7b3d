//! Checks a download against the checksum or the ETag of its object, so that corruption is found before a restore.

use trellis_s3api::checksum::{Algorithm, Checksum, ChecksumKind, Hasher};
use trellis_s3api::object::unhex;

use crate::object::{Attributes, Encryption};

pub(super) struct Verifier {
    expected: Vec<u8>,
    hasher: Hasher,
    /// The remaining bytes of each part, last part first. Empty if the digest covers the content directly.
    parts: Vec<u64>,
    part_digests: Vec<u8>,
}

impl Verifier {
    /// `None` if no digest can be checked. `has_standard_etags` states that the store computes multipart ETags as S3 does.
    pub(super) fn new(attributes: &Attributes, parts: &[u64], has_standard_etags: bool) -> Option<Verifier> {
        let (algorithm, expected, parts) = match (attributes.checksum, attributes.md5) {
            (Some(checksum), _) if checksum.kind == ChecksumKind::FullObject => {
                (checksum.value.algorithm(), checksum.value.to_bytes(), &[][..])
            }
            (_, Some(md5)) => (Algorithm::Md5, md5.to_vec(), &[][..]),
            _ if parts.is_empty() => return None,
            (Some(checksum), None) => (checksum.value.algorithm(), checksum.value.to_bytes(), parts),
            (None, None) if has_standard_etags && attributes.encryption == Encryption::None => {
                (Algorithm::Md5, unhex::<16>(attributes.etag.split_once('-')?.0)?.to_vec(), parts)
            }
            (None, None) => return None,
        };
        Some(Verifier {
            expected,
            hasher: algorithm.hasher(),
            parts: parts.iter().rev().copied().collect(),
            part_digests: Vec::new(),
        })
    }

    pub(super) fn update(&mut self, mut bytes: &[u8]) {
        while let Some(remaining) = self.parts.pop_if(|remaining| *remaining <= bytes.len() as u64) {
            let (end_of_part, rest) = bytes.split_at(remaining as usize);
            self.hasher.update(end_of_part);
            let next = self.hasher.algorithm().hasher();
            self.part_digests.extend(std::mem::replace(&mut self.hasher, next).finish().to_bytes());
            bytes = rest;
        }
        if let Some(remaining) = self.parts.last_mut() {
            *remaining -= bytes.len() as u64;
        }
        self.hasher.update(bytes);
    }

    pub(super) fn matches(mut self) -> bool {
        // An empty object can have an empty part.
        self.update(&[]);
        let digest = if self.part_digests.is_empty() {
            self.hasher.finish()
        } else {
            Checksum::of(self.hasher.algorithm(), &self.part_digests)
        };
        digest.to_bytes() == self.expected
    }
}
