//! Decodes the text files that users provide.

use encoding_rs::UTF_8;

/// The bytes are not text in a supported encoding. The caller adds the name of the file. The message quotes nothing,
/// because the file may contain a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid text; save the file as UTF-8")]
pub struct Undecodable {
    line: usize,
}

/// Decodes a file. A byte order mark selects UTF-8 or UTF-16, and is removed. A file without one must be UTF-8.
///
/// Line endings are kept, except that those of classic Mac OS become line feeds.
pub fn decode(bytes: &[u8]) -> Result<String, Undecodable> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    let text = if text.contains('\n') { text.into_owned() } else { text.replace('\r', "\n") };
    // UTF-16 without a mark, and UTF-32, can decode without an error, but then have NULs between their characters.
    let is_invalid = |character| character == '\0' || (is_malformed && character == char::REPLACEMENT_CHARACTER);
    match text.lines().position(|line| line.contains(is_invalid)) {
        Some(index) => Err(Undecodable { line: index + 1 }),
        None => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Büro 🔑 \u{fffd}\r\nzone = \"büro\"\r\n";

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        for saved in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(TEXT), "{saved:?}");
        }
    }

    #[test]
    fn only_the_first_mark_and_classic_line_endings_change() {
        for (saved, expected) in [
            ("", ""),
            ("\u{feff}", ""),
            ("\u{feff}\u{feff}a\u{feff}", "\u{feff}a\u{feff}"),
            (" a\rb \r\n", " a\rb \r\n"),
            ("a = 1\rb = 2\r", "a = 1\nb = 2\n"),
        ] {
            assert_eq!(decode(saved.as_bytes()).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn utf16_without_a_mark_is_rejected() {
        for text in ["passphrase", "пароль\r\n", TEXT] {
            for unit in [u16::to_le_bytes, u16::to_be_bytes] {
                assert_eq!(decode(&utf16(text, unit)), Err(Undecodable { line: 1 }), "{text}");
            }
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_the_line_and_the_next_step() {
        let latin1 = decode(b"a = 1\n# B\xfcro\n").unwrap_err();
        assert_eq!(latin1.to_string(), "line 2 is not valid text; save the file as UTF-8");
        assert!(decode(b"\xef\xbb\xbfB\xfcro").is_err(), "Latin-1 after a mark");
        assert!(decode(b"\xff\xfe\x00\xd8").is_err(), "half of a surrogate pair");
        assert!(decode(b"\xff\xfea\0b").is_err(), "half of a code unit");
        assert!(decode(b"\xff\xfe\0\0a\0\0\0").is_err(), "UTF-32");
    }
}
