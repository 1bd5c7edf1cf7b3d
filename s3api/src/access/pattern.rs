//! Policy strings with wildcards and variables, such as `home/${aws:username}/*`.

mod survey;

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::facts::{Facts, Key, Source};
use super::identity::caller_values;

const WORD_BITS: usize = u64::BITS as usize;
/// The fixed cost of an allocation or a search, in *steps*. A step is the unit in which the CPU time of a policy
/// evaluation is limited, and is about one character comparison.
const CALL_STEPS: usize = 8;
/// How many bytes a substring search covers in one step.
const SEARCHED_BYTES_PER_STEP: usize = 4;

/// A parsed string of a policy, which values of a request are matched against.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pattern {
    tokens: Vec<Token>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Char(char),
    /// `?`: any one character.
    AnyChar,
    /// `*`: any text, including none.
    AnyText,
    /// A policy variable. It is boxed, so that the other tokens stay small.
    Variable(Box<Variable>),
}

/// The value of a condition key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Variable {
    key: Key,
    /// The text for requests without the key.
    default: Option<String>,
}

/// Whether a pattern has wildcards. Variables are always recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wildcards {
    /// `*` and `?` are wildcards.
    Yes,
    /// `*` and `?` are literal characters.
    No,
}

/// Whether matching is case-sensitive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Case {
    Sensitive,
    Ignored,
}

impl Pattern {
    pub(super) fn parse(text: &str, wildcards: Wildcards) -> Result<Pattern, String> {
        let mut tokens = Vec::new();
        let mut rest = text;
        while let Some(char) = rest.chars().next() {
            if let Some(variable) = rest.strip_prefix("${") {
                let (inside, after) =
                    variable.split_once('}').ok_or_else(|| format!("a variable in \"{text}\" has no closing brace"))?;
                tokens.push(Token::variable(inside)?);
                rest = after;
                continue;
            }
            tokens.push(match (char, wildcards) {
                ('*', Wildcards::Yes) => Token::AnyText,
                ('?', Wildcards::Yes) => Token::AnyChar,
                (char, Wildcards::Yes | Wildcards::No) => Token::Char(char),
            });
            rest = rest.get(char.len_utf8()..).unwrap_or_default();
        }
        tokens.shrink_to_fit();
        Ok(Pattern { tokens })
    }

    /// Whether the pattern is a literal string, without wildcards or variables.
    pub(super) fn is_fixed(&self) -> bool {
        self.tokens.iter().all(|token| matches!(token, Token::Char(_)))
    }

    fn variables(&self) -> impl Iterator<Item = &Variable> {
        self.tokens.iter().filter_map(|token| match token {
            Token::Variable(variable) => Some(&**variable),
            Token::Char(_) | Token::AnyChar | Token::AnyText => None,
        })
    }

    /// The keys of the pattern's variables.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.variables().map(|variable| &variable.key)
    }

    /// Whether `text` matches. A pattern with an undefined variable matches no text.
    pub(super) fn matches(&self, text: &str, case: Case, facts: &dyn Facts) -> bool {
        if !facts.spend(self.tokens.len() + 1) {
            return false;
        }
        if self.variables().next().is_none() {
            return match_tokens(&self.tokens, text, case, facts);
        }
        // Both the name and the ID of an access key are tried.
        let aliases = if self.keys().any(Key::has_aliases) { 2 } else { 1 };
        let mut resolved = (0..aliases).filter_map(|alias| self.resolve(alias, text.len(), facts));
        resolved.any(|tokens| match_tokens(&tokens, text, case, facts))
    }

    /// The pattern with values in place of its variables; `None` if one is undefined, or if the result needs more than
    /// `max_chars`. If a key has several values, `alias` selects one.
    fn resolve(&self, alias: usize, max_chars: usize, facts: &dyn Facts) -> Option<Vec<Token>> {
        // Limit the length of the result, because a pattern can repeat a long value many times.
        let mut remaining_chars = max_chars;
        let mut resolved = Vec::with_capacity(self.tokens.len());
        for token in &self.tokens {
            let previous_len = resolved.len();
            match token {
                Token::Variable(variable) => {
                    let value = variable.value(alias, facts)?;
                    resolved.extend(value.chars().take(remaining_chars + 1).map(Token::Char));
                }
                Token::AnyText => {
                    resolved.push(Token::AnyText);
                    continue;
                }
                Token::Char(_) | Token::AnyChar => resolved.push(token.clone()),
            }
            remaining_chars = remaining_chars.checked_sub(resolved.len() - previous_len)?;
        }
        facts.spend(CALL_STEPS + resolved.len()).then_some(resolved)
    }

    /// The text up to the first wildcard, with values in place of its variables; `None` if one is undefined.
    pub(super) fn literal_prefix(&self, facts: &dyn Facts) -> Option<String> {
        let mut prefix = String::new();
        for token in &self.tokens {
            match token {
                Token::Char(char) => prefix.push(*char),
                Token::Variable(variable) => prefix.push_str(&variable.value(0, facts)?),
                Token::AnyChar | Token::AnyText => break,
            }
        }
        Some(prefix)
    }

    /// Whether the pattern could match `text`, for some values of its variables.
    pub(super) fn may_match(&self, text: &str) -> bool {
        self.reachable_positions(text).last().copied().unwrap_or(false)
    }

    /// Whether the pattern could match a text that starts with `prefix` and is longer, for some values of its
    /// variables.
    pub(super) fn may_match_longer(&self, prefix: &str) -> bool {
        let positions = self.reachable_positions(prefix);
        positions.iter().rev().skip(1).any(|reached| *reached)
    }

    /// Whether the pattern is certain to match either all or none of the texts that begin with `prefix`.
    pub(super) fn is_uniform_from(&self, prefix: &str) -> bool {
        let is_open_ended = self.tokens.last() == Some(&Token::AnyText) && self.variables().next().is_none();
        if self.may_match(prefix) { is_open_ended } else { !self.may_match_longer(prefix) }
    }

    /// Whether the pattern is certain to match every text that `other` matches.
    pub(super) fn includes(&self, other: &Pattern) -> bool {
        match self.tokens.split_last() {
            Some((Token::AnyText, prefix)) => other.tokens.starts_with(prefix),
            Some(_) | None => self == other,
        }
    }

    /// For each position in the pattern, whether it is reachable after consuming `text`. The last position is the
    /// pattern's end.
    fn reachable_positions(&self, text: &str) -> Vec<bool> {
        let mut positions = vec![false; self.tokens.len() + 1];
        if let Some(first) = positions.first_mut() {
            *first = true;
        }
        self.skip_empty_matches(&mut positions);
        for char in text.chars() {
            let mut next = vec![false; positions.len()];
            for (position, token) in self.tokens.iter().enumerate() {
                if !positions.get(position).copied().unwrap_or(false) {
                    continue;
                }
                let reached = match token {
                    Token::AnyText | Token::Variable(..) => position,
                    Token::AnyChar => position + 1,
                    Token::Char(expected) if *expected == char => position + 1,
                    Token::Char(_) => continue,
                };
                if let Some(reached) = next.get_mut(reached) {
                    *reached = true;
                }
            }
            self.skip_empty_matches(&mut next);
            positions = next;
        }
        positions
    }

    fn skip_empty_matches(&self, positions: &mut [bool]) {
        for (position, token) in self.tokens.iter().enumerate() {
            let can_match_empty = matches!(token, Token::AnyText | Token::Variable(..));
            if can_match_empty
                && positions.get(position).copied().unwrap_or(false)
                && let Some(next) = positions.get_mut(position + 1)
            {
                *next = true;
            }
        }
    }
}

impl Variable {
    /// The text that replaces the variable. If the key has several names for one thing, `alias` selects one.
    fn value<'v>(&'v self, alias: usize, facts: &'v dyn Facts) -> Option<Cow<'v, str>> {
        let mut values = caller_values(facts, &self.key);
        // A slash would let a caller reach into the prefix of another one, and so would an empty or ambiguous claim.
        if matches!(self.key, Key::Claim(_)) {
            if values.len() > 1 || values.iter().any(|value| value.is_empty() || value.contains('/')) {
                return None;
            }
        } else if self.key.source() == Some(Source::CallerName) {
            values.retain(|value| !value.contains('/'));
        } else if self.key.source() == Some(Source::Caller) && facts.is_user() {
            // Users share the ID of their role, and can choose the name of their session.
            values.truncate(1);
        }
        let value = values.into_iter().take(alias + 1).next_back();
        value.or(self.default.as_deref().map(Cow::Borrowed))
    }
}

impl Token {
    /// Parses the content of `${…}`: `aws:username`, `aws:username, 'default'`, or an escaped special character.
    fn variable(inside: &str) -> Result<Token, String> {
        if let "*" | "?" | "$" = inside {
            return Ok(Token::Char(inside.chars().next().unwrap_or('$')));
        }
        let (name, default) = match inside.split_once(',') {
            None => (inside, None),
            Some((name, default)) => {
                let default = default.trim();
                let text = default.strip_prefix('\'').and_then(|text| text.strip_suffix('\''));
                let text =
                    text.ok_or_else(|| format!("the default of the variable ${{{inside}}} must be in single quotes"))?;
                (name, Some(text.to_owned()))
            }
        };
        let key = Key::parse(name.trim()).map_err(|reason| format!("the variable ${{{inside}}}: {reason}"))?;
        if key.is_multivalued() {
            return Err(format!("${{{inside}}} has multiple values and cannot be used as a variable"));
        }
        Ok(Token::Variable(Box::new(Variable { key, default })))
    }

    fn matches_char(&self, char: char, case: Case) -> bool {
        match self {
            Token::Char(expected) => case.fold(*expected) == char,
            Token::AnyChar => true,
            Token::AnyText | Token::Variable(..) => false,
        }
    }
}

impl Case {
    /// Maps all characters that compare as equal to the same character.
    fn fold(self, char: char) -> char {
        let mut lower = char.to_lowercase();
        match (self, lower.next(), lower.next()) {
            (Case::Ignored, Some(lower), None) => lower,
            (Case::Ignored | Case::Sensitive, _, _) => char,
        }
    }
}

/// Matches the segments between the `*` wildcards from left to right. The time is linear in both lengths, except that a
/// segment with a `?` takes the product of the lengths divided by the word size.
fn match_tokens(pattern: &[Token], text: &str, case: Case, facts: &dyn Facts) -> bool {
    let text: Cow<'_, str> = match case {
        Case::Sensitive => text.into(),
        Case::Ignored if facts.spend(CALL_STEPS * text.len()) => text.chars().map(|char| case.fold(char)).collect(),
        Case::Ignored => return false,
    };
    let mut segments = pattern.split(|token| *token == Token::AnyText);
    let Some(mut rest) = segments.next().and_then(|first| strip_segment(first, &text, case)) else {
        return false;
    };
    let Some(last) = segments.next_back() else {
        return rest.is_empty();
    };
    for segment in segments {
        match search(segment, rest, case, facts) {
            Some(remainder) => rest = remainder,
            None => return false,
        }
    }
    let end = match last.len().checked_sub(1) {
        None => return true,
        Some(offset_from_end) => rest.char_indices().rev().nth(offset_from_end),
    };
    let end = end.and_then(|(position, _)| rest.get(position..));
    end.is_some_and(|end| strip_segment(last, end, case).is_some())
}

/// The rest of `text`, if it starts with a match of `segment`.
fn strip_segment<'t>(segment: &[Token], text: &'t str, case: Case) -> Option<&'t str> {
    let mut chars = text.chars();
    let is_match = |token: &Token| chars.next().is_some_and(|char| token.matches_char(char, case));
    segment.iter().all(is_match).then_some(chars.as_str())
}

/// The rest of `text` after the first match of `segment`.
fn search<'t>(segment: &[Token], text: &'t str, case: Case, facts: &dyn Facts) -> Option<&'t str> {
    let literal = segment.iter().map(|token| match token {
        Token::Char(char) => Some(case.fold(*char)),
        Token::AnyChar | Token::AnyText | Token::Variable(..) => None,
    });
    let Some(literal) = literal.collect::<Option<String>>() else {
        return search_by_bits(segment, text, case, facts);
    };
    let remainder = text.split_once(&literal).map(|(_, remainder)| remainder);
    let searched = text.len() - remainder.map_or(0, str::len);
    let is_within_budget = facts.spend(CALL_STEPS + literal.len() + searched / SEARCHED_BYTES_PER_STEP);
    remainder.filter(|_| is_within_budget)
}

/// [`search`] for a segment with a `?`, using the Shift-And algorithm. Each bit records whether the text read so far
/// ends with the corresponding prefix of the segment.
fn search_by_bits<'t>(segment: &[Token], text: &'t str, case: Case, facts: &dyn Facts) -> Option<&'t str> {
    let mask_for = |char: char| -> Vec<u64> {
        facts.spend(CALL_STEPS + segment.len());
        let word = |tokens: &[Token]| {
            let bits = tokens.iter().rev();
            bits.fold(0, |word, token| word << 1 | u64::from(token.matches_char(char, case)))
        };
        segment.chunks(WORD_BITS).map(word).collect()
    };
    let last_bit = 1 << (segment.len().checked_sub(1)? % WORD_BITS);
    let mut reached = vec![0; segment.len().div_ceil(WORD_BITS)];
    let mut masks = BTreeMap::new();
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        if !facts.spend(CALL_STEPS + reached.len()) {
            return None;
        }
        // A match can start at any position of the text.
        let mut carry = 1;
        for (word, mask) in reached.iter_mut().zip(masks.entry(char).or_insert_with(|| mask_for(char))) {
            let next_carry = *word >> (WORD_BITS - 1);
            *word = (*word << 1 | carry) & *mask;
            carry = next_carry;
        }
        if reached.last().is_some_and(|word| word & last_bit != 0) {
            return Some(chars.as_str());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::super::facts::tests::TestFacts;
    use super::*;

    fn matches(pattern: &str, text: &str) -> bool {
        let pattern = Pattern::parse(pattern, Wildcards::Yes).unwrap();
        pattern.matches(text, Case::Sensitive, &TestFacts::default())
    }

    /// A reference implementation, which takes exponential time.
    fn reference_matches(pattern: &[char], text: &[char]) -> bool {
        match (pattern, text) {
            ([], []) => true,
            (['*', rest @ ..], _) => (0..=text.len()).any(|cut| reference_matches(rest, &text[cut..])),
            (['?', rest @ ..], [_, after @ ..]) => reference_matches(rest, after),
            ([expected, rest @ ..], [actual, after @ ..]) => expected == actual && reference_matches(rest, after),
            ([], [_, ..]) | ([_, ..], []) => false,
        }
    }

    proptest! {
        #[test]
        fn matching_agrees_with_the_reference(pattern in "[ab*?]{0,8}", text in "[ab]{0,8}", cut in 0..8_usize) {
            let expected = reference_matches(&pattern.chars().collect::<Vec<_>>(), &text.chars().collect::<Vec<_>>());
            prop_assert_eq!(matches(&pattern, &text), expected);
            let parsed = Pattern::parse(&pattern, Wildcards::Yes).unwrap();
            prop_assert_eq!(parsed.may_match(&text), expected);
            if expected && cut < text.len() {
                prop_assert_eq!(parsed.may_match_longer(&text[..cut]), true);
            }
        }
    }

    #[test]
    fn long_patterns_match_quickly() {
        let text = "a".repeat(1024);
        assert!(!matches(&format!("{}b", "*a".repeat(1000)), &text));
        let segment = "a".repeat(200_000);
        let text = "a".repeat(400_000);
        assert!(!matches(&format!("*{segment}b*"), &text));
        let segment = "a".repeat(4_000);
        let text = "a".repeat(8_000);
        assert!(!matches(&format!("*?{segment}b*"), &text));
        assert!(matches(&format!("*?{segment}b?*"), &format!("{text}bc")));
        assert!(!matches(&format!("*?{segment}b?*"), &format!("{text}b")));
    }

    #[test]
    fn a_long_value_is_not_repeated_beyond_the_text() {
        let agent = "a".repeat(100_000);
        let facts = TestFacts::new(&[("aws:UserAgent", &[agent.as_str()])]);
        let pattern = Pattern::parse(&"${aws:UserAgent}".repeat(100_000), Wildcards::Yes).unwrap();
        assert!(!pattern.matches("aaa", Case::Sensitive, &facts));
        let pattern = Pattern::parse("*${aws:UserAgent}*?", Wildcards::Yes).unwrap();
        assert!(!pattern.matches(&agent, Case::Sensitive, &facts));
        assert!(pattern.matches(&format!("{agent}b"), Case::Sensitive, &facts));
    }

    #[test]
    fn variables_are_replaced_by_literal_request_values() {
        let matches = |pattern: &str, text: &str, user: Option<&str>| {
            let facts = TestFacts::new(&[("aws:username", user.as_slice())]);
            let pattern = Pattern::parse(pattern, Wildcards::Yes).unwrap();
            pattern.matches(text, Case::Sensitive, &facts)
        };
        assert!(matches("home/${aws:username}/*", "home/anna/x", Some("anna")));
        assert!(!matches("home/${aws:username}/*", "home/otto/x", Some("anna")));
        assert!(!matches("home/${aws:username}/*", "home//x", None));
        assert!(matches("home/${aws:username, 'all'}/*", "home/all/x", None));
        // Wildcards in a request's values are literal.
        assert!(!matches("home/${aws:username}/*", "home/otto/x", Some("*")));
        assert!(!matches("home/${aws:username}/*", "home/anna/b/x", Some("anna/b")));
        assert!(matches("a${*}${?}${$}", "a*?$", None));
        assert!(!matches("a${*}", "abc", None));
        for invalid in ["${", "${aws:nothing}", "${aws:username, all}", "${s3:RequestObjectTagKeys}"] {
            assert!(Pattern::parse(invalid, Wildcards::Yes).is_err(), "{invalid}");
        }
    }
}
