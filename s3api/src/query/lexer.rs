//! Splits a search query ([`super`]) into tokens.

use super::{InvalidQuery, Operator};

/// The operators and parentheses. Longer symbols come before their prefixes.
const SYMBOLS: [(&str, Kind); 9] = [
    ("!=", Kind::Operator(Operator::NotEqual)),
    ("<>", Kind::Operator(Operator::NotEqual)),
    ("<=", Kind::Operator(Operator::LessOrEqual)),
    (">=", Kind::Operator(Operator::GreaterOrEqual)),
    ("=", Kind::Operator(Operator::Equal)),
    ("<", Kind::Operator(Operator::Less)),
    (">", Kind::Operator(Operator::Greater)),
    ("(", Kind::Open),
    (")", Kind::Close),
];

pub(super) struct Token<'q> {
    pub(super) kind: Kind,
    /// The byte offset in the query.
    pub(super) offset: usize,
    /// The token as it was written.
    pub(super) source: &'q str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Kind {
    /// A keyword, a field or a number, without quotes.
    Word,
    /// A field of which all, or the part after `tags.`, was quoted.
    Name(String),
    Text(String),
    Operator(Operator),
    Open,
    Close,
    End,
}

/// The first token at or after a byte offset.
pub(super) fn token_at(query: &str, offset: usize) -> Result<Token<'_>, InvalidQuery> {
    let rest = query.split_at(offset).1.trim_start();
    let offset = query.len() - rest.len();
    let (kind, length) =
        read_token(rest).map_err(|(error_offset, problem)| InvalidQuery::at(query, offset + error_offset, problem))?;
    let source = rest.split_at(length).0;
    Ok(Token { kind, offset, source })
}

/// The token that `text` starts with and its length, or the offset and description of an error.
fn read_token(text: &str) -> Result<(Kind, usize), (usize, String)> {
    if let Some((symbol, kind)) = SYMBOLS.iter().find(|(symbol, _)| text.starts_with(symbol)) {
        return Ok((kind.clone(), symbol.len()));
    }
    let is_in_word = |character: char| character.is_alphanumeric() || "_-.:/+@".contains(character);
    let (word, rest) = text.split_at(text.find(|character| !is_in_word(character)).unwrap_or(text.len()));
    match rest.chars().next() {
        Some(quote @ ('"' | '\'' | '`')) if word.is_empty() || word.ends_with('.') => {
            let (content, length) = read_quoted(rest, quote).map_err(|problem| (word.len(), problem))?;
            let kind = if word.is_empty() && quote != '`' {
                Kind::Text(content)
            } else {
                Kind::Name(format!("{word}{content}"))
            };
            Ok((kind, word.len() + length))
        }
        _ if !word.is_empty() => Ok((Kind::Word, word.len())),
        None => Ok((Kind::End, 0)),
        Some(other @ ('“' | '”' | '‘' | '’' | '„')) => {
            Err((0, format!("use a straight quote instead of {other}")))
        }
        Some(',') => Err((0, "unexpected character ','; write numbers like 1500 or 1.5".to_owned())),
        Some(other) => Err((0, format!("unexpected character {other:?}"))),
    }
}

/// The content and the length of the quoted text that `text` starts with. Double quotes enclose a JSON string. The
/// other quotes are escaped by doubling them, as in SQL.
fn read_quoted(text: &str, quote: char) -> Result<(String, usize), String> {
    let mut characters = text.char_indices().skip(1).peekable();
    let mut content = String::new();
    while let Some((offset, character)) = characters.next() {
        if quote == '"' && character == '\\' {
            characters.next();
        } else if character != quote || (quote != '"' && characters.next_if(|(_, next)| *next == quote).is_some()) {
            content.push(character);
        } else if quote == '"' {
            let invalid = |_| r"the string has a control character or an invalid escape; write a backslash as \\";
            let content = serde_json::from_str(text.split_at(offset + 1).0).map_err(invalid)?;
            return Ok((content, offset + 1));
        } else {
            return Ok((content, offset + 1));
        }
    }
    Err(format!("the closing {quote} is missing"))
}
