//! The CRC of a concatenation, from the CRCs of its pieces.
//!
//! A CRC is a remainder of polynomials over GF(2), so appending `n` bytes multiplies it by `x^(8n)`. `crc_fast` builds a
//! matrix for each such product, which takes a hundred times as long, and a completion needs up to 10,000 of them.

use super::Crc;

impl Crc {
    /// The CRC of the bytes that `first` covers, followed by the `second_bytes` bytes that `second` covers.
    pub(super) fn combine(self, mut first: u64, second: u64, mut second_bytes: u64) -> u64 {
        // This is x^8, and each step squares it.
        let mut power = self.one() >> 8;
        while second_bytes > 0 {
            if second_bytes & 1 == 1 {
                first = self.multiply(first, power);
            }
            power = self.multiply(power, power);
            second_bytes >>= 1;
        }
        first ^ second
    }

    /// The product of two polynomials, modulo the generator.
    fn multiply(self, left: u64, mut right: u64) -> u64 {
        let generator = self.generator();
        let mut product = 0;
        for bit in (0..=self.one().ilog2()).rev() {
            product ^= right * (left >> bit & 1);
            right = (right >> 1) ^ (generator * (right & 1));
        }
        product
    }

    /// The generator polynomial without its highest term. All three CRCs are reflected, so the highest bit of a register
    /// is its constant term.
    fn generator(self) -> u64 {
        match self {
            Crc::Crc32 => 0xedb8_8320,
            Crc::Crc32c => 0x82f6_3b78,
            Crc::Crc64Nvme => 0x9a6c_9329_ac4b_c9b5,
        }
    }

    /// The polynomial 1.
    fn one(self) -> u64 {
        match self {
            Crc::Crc32 | Crc::Crc32c => 1 << 31,
            Crc::Crc64Nvme => 1 << 63,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn combination_matches_the_library_for_all_sizes_of_parts() {
        for crc in [Crc::Crc32, Crc::Crc32c, Crc::Crc64Nvme] {
            let first = crc_fast::checksum(crc.algorithm(), b"first");
            let second = crc_fast::checksum(crc.algorithm(), b"second");
            for bytes in [1, 2, 255, 5 << 20, (8 << 20) + 1, (5 << 30) - 1] {
                let expected = crc_fast::checksum_combine(crc.algorithm(), first, second, bytes);
                assert_eq!(crc.combine(first, second, bytes), expected, "{bytes} bytes");
            }
        }
    }
}
