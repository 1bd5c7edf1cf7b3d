//! Hexadecimal text.

/// The bytes as lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    const_hex::encode(bytes)
}

/// Decodes exactly `N` bytes. Returns `None` if the text has another length or is not hexadecimal.
pub fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    // The length check rejects the prefix `0x`, which the library would skip.
    const_hex::decode_to_array(text).ok().filter(|_| text.len() == 2 * N)
}
