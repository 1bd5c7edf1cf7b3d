//! A recursive-descent parser for queries.
//!
//! ```text
//! query = ["WHERE"] or
//! or    = and {"OR" and}
//! and   = term {"AND" term}
//! term  = "(" or ")" | field operator value
//! ```

use trellis_units::{InvalidQuantity, parse_size};

use super::lexer::{Kind, Token, token_at};
use super::{
    CONTENT_TYPE, Decimal, Expression, Field, InvalidQuery, Literal, QUERY_MAX_BYTES, QUERY_MAX_TERMS,
    user_metadata_name,
};
use crate::http::xml::parse_rfc3339;

const FIELDS: &str = "a field (key, size, Last-Modified, Content-Type, x-amz-meta-NAME or tags.NAME)";
const TAG_PREFIX: &str = "tags.";

struct Parser<'q> {
    query: &'q str,
    next: Token<'q>,
    comparisons: usize,
    depth: usize,
}

pub(super) fn parse(query: &str) -> Result<Expression, InvalidQuery> {
    if query.len() > QUERY_MAX_BYTES {
        let problem = format!("the query has {} bytes, and the limit is {QUERY_MAX_BYTES}", query.len());
        return Err(InvalidQuery::at(query, QUERY_MAX_BYTES, problem));
    }
    // A query that was read from a file may start with a byte order mark.
    let start = query.len() - query.trim_start_matches('\u{feff}').len();
    let mut parser = Parser { query, next: token_at(query, start)?, comparisons: 0, depth: 0 };
    parser.skip_keyword("WHERE")?;
    let root = parser.or_expression()?;
    match parser.next.kind == Kind::End {
        true => Ok(root),
        false if parser.is_keyword("ORDER") => Err(parser.error("ORDER BY is not supported; results are in key order")),
        false => Err(parser.expected("AND, OR or the end of the query")),
    }
}

impl Parser<'_> {
    fn or_expression(&mut self) -> Result<Expression, InvalidQuery> {
        let mut terms = vec![self.and_expression()?];
        while self.skip_keyword("OR")? {
            terms.push(self.and_expression()?);
        }
        Ok(single_or(terms, Expression::Any))
    }

    fn and_expression(&mut self) -> Result<Expression, InvalidQuery> {
        let mut terms = vec![self.term()?];
        while self.skip_keyword("AND")? {
            terms.push(self.term()?);
        }
        Ok(single_or(terms, Expression::All))
    }

    fn term(&mut self) -> Result<Expression, InvalidQuery> {
        if self.next.kind != Kind::Open {
            return self.comparison();
        }
        self.depth += 1;
        if self.depth > QUERY_MAX_TERMS {
            return Err(self.error(format!("parentheses are nested more than {QUERY_MAX_TERMS} deep")));
        }
        self.advance()?;
        let inner = self.or_expression()?;
        if self.next.kind != Kind::Close {
            return Err(self.expected("AND, OR or a closing parenthesis"));
        }
        self.depth -= 1;
        self.advance()?;
        Ok(inner)
    }

    fn comparison(&mut self) -> Result<Expression, InvalidQuery> {
        self.comparisons += 1;
        if self.comparisons > QUERY_MAX_TERMS {
            return Err(self.error(format!("the query has more than {QUERY_MAX_TERMS} comparisons")));
        }
        let field = self.field().ok_or_else(|| self.expected(FIELDS))?;
        self.advance()?;
        let Kind::Operator(operator) = self.next.kind else {
            return Err(self.expected("an operator (=, !=, <, <=, > or >=)"));
        };
        self.advance()?;
        let literal = self.literal(&field)?;
        self.advance()?;
        Ok(Expression::Compare(field, operator, literal))
    }

    fn field(&self) -> Option<Field> {
        let name = match &self.next.kind {
            Kind::Word => self.next.source,
            Kind::Name(name) => name,
            Kind::Text(_) | Kind::Operator(_) | Kind::Open | Kind::Close | Kind::End => return None,
        };
        let lower = name.to_ascii_lowercase();
        match lower.as_str() {
            "key" => Some(Field::Key),
            "size" | "content-length" => Some(Field::Size),
            "last-modified" => Some(Field::Modified),
            CONTENT_TYPE => Some(Field::Header(lower)),
            _ if user_metadata_name(&lower).is_some_and(|name| !name.is_empty()) => Some(Field::Header(lower)),
            _ if lower.starts_with(TAG_PREFIX) && lower != TAG_PREFIX => {
                Some(Field::Tag(name.split_at(TAG_PREFIX.len()).1.to_owned()))
            }
            _ => None,
        }
    }

    fn literal(&mut self, field: &Field) -> Result<Literal, InvalidQuery> {
        let (text, is_quoted) = match &self.next.kind {
            Kind::Text(text) => (text.as_str(), true),
            Kind::Word => (self.next.source, false),
            Kind::Name(_) | Kind::Operator(_) | Kind::Open | Kind::Close | Kind::End => ("", false),
        };
        let number = || Decimal::parse(text).map(Literal::Number);
        let (literal, expected) = match field {
            Field::Size => {
                let text = text.to_owned();
                return self.size(&text);
            }
            Field::Modified => {
                let time = parse_rfc3339(text).or_else(|| parse_rfc3339(&format!("{text}T00:00:00Z")));
                let expected = r#"a time such as "2026-01-31T09:00:00Z" or a date such as "2026-01-31""#;
                (time.map(Literal::Time), expected)
            }
            Field::Key | Field::Header(_) | Field::Tag(_) if is_quoted => return Ok(Literal::Text(text.to_owned())),
            Field::Key => (None, "a string in quotes"),
            Field::Header(_) | Field::Tag(_) => (number(), "a string in quotes, or a number"),
        };
        literal.ok_or_else(|| self.expected(expected))
    }

    /// Parses the size that starts with the next token, whose content is `text`. Its unit can be a further token.
    fn size(&mut self, text: &str) -> Result<Literal, InvalidQuery> {
        let start = self.next.offset;
        let following = token_at(self.query, start + self.next.source.len()).ok();
        let unit = following.filter(|token| token.kind == Kind::Word && token.source.starts_with(char::is_alphabetic));
        let with_unit = unit.and_then(|unit| Some((parse_size(&format!("{text} {}", unit.source)).ok()?, unit)));
        let bytes = match (with_unit, parse_size(text), Decimal::parse(text)) {
            (Some((bytes, unit)), ..) => {
                self.next = unit;
                bytes
            }
            (None, Err(error @ InvalidQuantity::AmbiguousPoint(..)), _) => return Err(self.error(error.to_string())),
            (None, _, Some(number)) => return Ok(Literal::Number(number)),
            (None, Ok(bytes), None) => bytes,
            (None, Err(InvalidQuantity::Size), None) => return Err(self.expected("a size such as 65536 or 1MB")),
            (None, Err(error), None) => return Err(self.error(error.to_string())),
        };
        Ok(Literal::Number(Decimal::from(bytes)))
    }

    fn is_keyword(&self, keyword: &str) -> bool {
        self.next.source.eq_ignore_ascii_case(keyword)
    }

    fn skip_keyword(&mut self, keyword: &str) -> Result<bool, InvalidQuery> {
        let is_next = self.is_keyword(keyword);
        if is_next {
            self.advance()?;
        }
        Ok(is_next)
    }

    fn advance(&mut self) -> Result<(), InvalidQuery> {
        self.next = token_at(self.query, self.next.offset + self.next.source.len())?;
        Ok(())
    }

    fn expected(&self, expected: &str) -> InvalidQuery {
        match self.next.source {
            "" => self.error(format!("expected {expected}, but the query ends")),
            found => self.error(format!("expected {expected}, but found {found}")),
        }
    }

    fn error(&self, problem: impl Into<String>) -> InvalidQuery {
        InvalidQuery::at(self.query, self.next.offset, problem)
    }
}

/// The only term, or else the combination of all terms.
fn single_or(terms: Vec<Expression>, combine: fn(Vec<Expression>) -> Expression) -> Expression {
    <[Expression; 1]>::try_from(terms).map_or_else(combine, |[term]| term)
}
