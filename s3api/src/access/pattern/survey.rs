//! What a [survey](crate::access::survey) needs to know about a pattern.

use super::{Pattern, Token};
use crate::access::facts::{Facts, Key};

/// More than the length of any `BUCKET/KEY`.
const RESOURCE_MAX_CHARS: usize = 2048;

impl Pattern {
    /// The pattern with values in place of its variables, once for each name of the caller. Empty if one is undefined.
    pub(in crate::access) fn substitutions(&self, facts: &dyn Facts) -> Vec<Pattern> {
        let aliases = if self.keys().any(Key::has_aliases) { 2 } else { 1 };
        let resolved = (0..aliases).filter_map(|alias| self.resolve(alias, RESOURCE_MAX_CHARS, facts));
        resolved.map(|tokens| Pattern { tokens }).collect()
    }

    /// The text before the first wildcard or variable.
    pub(in crate::access) fn fixed_prefix(&self) -> String {
        let chars = self.tokens.iter().map_while(|token| match token {
            Token::Char(char) => Some(*char),
            Token::AnyChar | Token::AnyText | Token::Variable(_) => None,
        });
        chars.collect()
    }

    /// The pattern for display, without escapes and the defaults of variables.
    pub(in crate::access) fn describe(&self) -> String {
        let mut text = String::new();
        for token in &self.tokens {
            match token {
                Token::Char(char) => text.push(*char),
                Token::AnyChar => text.push('?'),
                Token::AnyText => text.push('*'),
                Token::Variable(variable) => text += &format!("${{{}}}", variable.key),
            }
        }
        text
    }

    /// The keys without which the pattern matches nothing.
    pub(in crate::access) fn required_keys(&self) -> impl Iterator<Item = &Key> {
        let required = self.variables().filter(|variable| variable.default.is_none());
        required.map(|variable| &variable.key)
    }

    /// The steps that [`Pattern::may_match`] takes for this text.
    pub(in crate::access) fn steps_for(&self, text: &str) -> usize {
        self.tokens.len() * (text.len() + 1)
    }
}
