//! Fast hashing of states.

use std::hash::Hasher;

/// Buffers the input of a hasher, so that a state needs one write instead of hundreds. Most of the input is small
/// integers, so they are encoded with a variable length.
pub(crate) struct Packed(Vec<u8>);

impl Packed {
    #[inline]
    pub(crate) fn new() -> Self {
        Packed(Vec::with_capacity(512))
    }

    /// Passes the buffered input to `hasher`.
    #[inline]
    pub(crate) fn write_to(&self, hasher: &mut impl Hasher) {
        hasher.write(&self.0);
    }
}

impl Hasher for Packed {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    #[inline]
    fn write_u32(&mut self, number: u32) {
        self.write_u64(number.into());
    }

    #[inline]
    fn write_u64(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.0.push(number as u8);
    }

    #[inline]
    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }

    #[inline]
    fn write_isize(&mut self, number: isize) {
        self.write_u64(number as u64);
    }

    fn finish(&self) -> u64 {
        unreachable!("this hasher only buffers its input")
    }
}
