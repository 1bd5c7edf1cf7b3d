//! Texts that people write: files as editors save them, with what they put into them unasked, and sizes.

/// The text of a file in UTF-8 or UTF-16, without the mark that some editors begin it with; or what is in the way, and where.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match utf16(bytes) {
        Some(units) => {
            let text = String::from_utf16(&units).ok().filter(|text| !text.contains('\0'));
            text.ok_or_else(|| "the file is not readable text; save it as UTF-8".to_owned())?
        }
        None => {
            let text = str::from_utf8(bytes).map_err(|error| {
                let before = bytes.iter().take(error.valid_up_to());
                let line = before.filter(|byte| **byte == b'\n').count() + 1;
                format!("line {line} is not valid UTF-8; save the file as UTF-8")
            })?;
            text.strip_prefix('\u{feff}').unwrap_or(text).to_owned()
        }
    };
    // Lines may end as on old Macs.
    Ok(match text.contains('\n') {
        true => text,
        false => text.replace('\r', "\n"),
    })
}

/// The units of a text in UTF-16, if it is one: it begins with a mark, or with a plain letter, bracket, hash sign or space.
fn utf16(bytes: &[u8]) -> Option<Vec<u16>> {
    let (unit, bytes): (fn([u8; 2]) -> u16, _) = match bytes {
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        [first, 0, ..] if *first != 0 => (u16::from_le_bytes, bytes),
        [0, first, ..] if *first != 0 => (u16::from_be_bytes, bytes),
        _ => return None,
    };
    Some(bytes.chunks_exact(2).map(|two| unit([two[0], two[1]])).collect())
}

/// A TOML error, with a hint if its line contains a look-alike character.
pub fn toml_problem(text: &str, error: &toml::de::Error) -> String {
    let odd = error.span().and_then(|span| odd_sign(text, span.start));
    let odd = odd.map(|odd| format!("\n{odd}")).unwrap_or_default();
    format!("{}{odd}", error.to_string().trim_end())
}

/// What looks like a sign of TOML in the line of an error, and is none.
pub(crate) fn odd_sign(text: &str, at: usize) -> Option<String> {
    let line = text.get(..at)?.matches('\n').count();
    let sign = odd_sign_in(text.lines().nth(line)?)?;
    let (is, instead) = kind(sign)?;
    let shown = match sign.is_alphanumeric() || sign.is_whitespace() || instead == "nothing" {
        true => format!("U+{:04X}", u32::from(sign)),
        false => sign.to_string(),
    };
    Some(format!(
        "line {} contains {shown}, {is}, where TOML expects {instead}; some editors and web pages insert this \
         character",
        line + 1
    ))
}

/// The first odd sign that is in no comment, and in no string that ends.
fn odd_sign_in(line: &str) -> Option<char> {
    let (mut quote, mut quoted) = (None, None);
    for sign in line.chars() {
        match quote {
            None if sign == '#' => return None,
            None if kind(sign).is_some() => return Some(sign),
            None if sign == '"' || sign == '\'' => quote = Some(sign),
            None => {}
            Some(begun) if sign == begun => (quote, quoted) = (None, None),
            Some(_) => quoted = quoted.or(kind(sign).map(|_| sign)),
        }
    }
    quoted
}

/// What a sign is that is easily taken for another, and for which.
fn kind(sign: char) -> Option<(&'static str, &'static str)> {
    Some(match sign {
        '“' | '”' | '„' | '‟' | '«' | '»' | '″' | '＂' => ("a typographic quotation mark", "\""),
        '‘' | '’' | '‚' | '‛' | '‹' | '›' | '′' | '´' => ("a typographic quotation mark", "'"),
        '\u{a0}' | '\u{2007}' | '\u{202f}' | '\u{3000}' => ("a non-standard space", "a plain space"),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => ("an invisible character", "nothing"),
        '`' => ("a backquote", "\" around a string and nothing around the file"),
        '–' | '—' | '−' => ("a dash", "a plain -"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Büro\r\nzone = \"büro\"\r\n";

    #[test]
    fn whatever_an_editor_saves_is_the_same_text() {
        let utf16 = |unit: fn(u16) -> [u8; 2], mark: &str| -> Vec<u8> {
            format!("{mark}{TEXT}").encode_utf16().flat_map(unit).collect()
        };
        for mark in ["", "\u{feff}"] {
            for saved in [
                format!("{mark}{TEXT}").into_bytes(),
                utf16(u16::to_le_bytes, mark),
                utf16(u16::to_be_bytes, mark),
            ] {
                assert_eq!(decode(&saved).as_deref(), Ok(TEXT), "{saved:?}");
            }
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode(b"a = 1\rb = 2\r").as_deref(), Ok("a = 1\nb = 2\n"));
    }

    #[test]
    fn what_is_no_text_is_said_to_be_none_with_its_line() {
        let latin1 = decode(b"a = 1\n# B\xfcro\n").unwrap_err();
        assert!(latin1.contains("line 2") && latin1.contains("UTF-8"), "{latin1}");
        assert!(decode(&[0xff, 0xfe, 0x00, 0xd8]).is_err(), "half of a character");
        assert!(
            decode(&[0xff, 0xfe, 0x00, 0x00, 0x61, 0x00, 0x00, 0x00]).is_err(),
            "UTF-32"
        );
    }

    #[test]
    fn signs_that_look_like_those_of_toml_are_named() {
        for (line, names) in [
            ("zone = “home”", "“, a typographic quotation mark"),
            ("zone = ‘home’", "where TOML expects '"),
            ("zone\u{a0}= \"home\"", "U+00A0, a non-standard space"),
            ("zone\u{200b} = \"home\"", "U+200B, an invisible character"),
        ] {
            let text = format!("a = 1\n{line}\n");
            let at = toml::from_str::<toml::Table>(&text).unwrap_err().span().unwrap().start;
            let said = odd_sign(&text, at).unwrap();
            assert!(said.contains("line 2") && said.contains(names), "{said}");
        }
        for plain in ["b = = 2", "b = \"it’s\" 2", "b = = 2 # it’s"] {
            assert_eq!(odd_sign(plain, 4), None, "{plain}");
        }
        assert!(odd_sign("zone = \"home”", 8).is_some_and(|said| said.contains('”')));
    }
}
