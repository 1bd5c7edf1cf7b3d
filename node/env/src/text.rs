//! Quotes in hand-written values, and hints about look-alike characters that editors insert.

/// Removes the quotes around a value. Compose's list syntax and `docker run --env-file` pass them on to the process.
pub fn unquote(value: &str) -> &str {
    let within = |(opening, closing): (char, char)| {
        let inner = value.strip_prefix(opening)?.strip_suffix(closing)?;
        (!inner.contains(closing)).then(|| inner.trim())
    };
    let pairs = [('"', '"'), ('\'', '\''), ('“', '”'), ('„', '“'), ('‘', '’')];
    pairs.into_iter().find_map(within).unwrap_or(value)
}

/// A TOML error, with a hint if its line contains a look-alike character.
pub fn toml_problem(text: &str, error: &toml::de::Error) -> String {
    let hint = error.span().and_then(|span| describe_lookalike(text, span.start));
    let hint = hint.map(|hint| format!("\n{hint}")).unwrap_or_default();
    format!("{}{hint}", error.to_string().trim_end())
}

/// Describes a look-alike character in the line that contains the byte offset `at`, if there is one.
pub(crate) fn describe_lookalike(text: &str, at: usize) -> Option<String> {
    let line = text.get(..at)?.matches('\n').count();
    let character = find_lookalike(text.lines().nth(line)?)?;
    let (description, expected) = classify_lookalike(character)?;
    let shown = if character.is_alphanumeric() || character.is_whitespace() || expected == "nothing" {
        format!("U+{:04X}", u32::from(character))
    } else {
        character.to_string()
    };
    Some(format!(
        "line {} contains {shown}, {description}, where TOML expects {expected}; some editors and web pages insert this \
         character",
        line + 1
    ))
}

/// The first look-alike character outside comments and terminated strings.
fn find_lookalike(line: &str) -> Option<char> {
    let mut quote = None;
    let mut quoted = None;
    for character in line.chars() {
        match quote {
            None if character == '#' => return None,
            None if classify_lookalike(character).is_some() => return Some(character),
            None if character == '"' || character == '\'' => quote = Some(character),
            None => {}
            Some(opening) if character == opening => (quote, quoted) = (None, None),
            Some(_) => quoted = quoted.or(classify_lookalike(character).map(|_| character)),
        }
    }
    quoted
}

/// For a look-alike character, its description and what TOML expects instead.
fn classify_lookalike(character: char) -> Option<(&'static str, &'static str)> {
    Some(match character {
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

    #[test]
    fn lookalike_characters_in_toml_are_described() {
        for (line, fragment) in [
            ("zone = “home”", "“, a typographic quotation mark"),
            ("zone = ‘home’", "where TOML expects '"),
            ("zone\u{a0}= \"home\"", "U+00A0, a non-standard space"),
            ("zone\u{200b} = \"home\"", "U+200B, an invisible character"),
        ] {
            let text = format!("a = 1\n{line}\n");
            let at = toml::from_str::<toml::Table>(&text).unwrap_err().span().unwrap().start;
            let message = describe_lookalike(&text, at).unwrap();
            assert!(message.contains("line 2") && message.contains(fragment), "{message}");
        }
        for plain in ["b = = 2", "b = \"it’s\" 2", "b = = 2 # it’s"] {
            assert_eq!(describe_lookalike(plain, 4), None, "{plain}");
        }
        assert!(describe_lookalike("zone = \"home”", 8).is_some_and(|message| message.contains('”')));
    }
}
