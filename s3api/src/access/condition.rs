//! Policy conditions, each of which consists of an operator, a condition key and the values to compare with.

use super::facts::{COPY_SOURCE, Facts, Key, Kind, Source};
use super::identity::caller_values;
use super::json::Json;
use super::pattern::{Case, Pattern, Wildcards};
use crate::encryption::{KEY_ID, Method};
use crate::http::clock::{self, WallTime};
use crate::http::connection::network::Network;

/// The number of colon-separated parts of an ARN. A wildcard matches only within its part.
const ARN_PARTS: usize = 6;

/// A predicate on a request.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Condition {
    key: Key,
    set: SetOperator,
    /// `…IfExists`: the condition holds if the key is absent from the request.
    if_exists: bool,
    /// `…Not…`: the condition holds if no value matches.
    pub(super) negated: bool,
    comparison: Comparison,
    /// The encryption keys or source buckets that the condition's values name without wildcards.
    names: Vec<String>,
    /// Whether the condition's result can differ between the objects of one request.
    pub(super) varies_by_object: bool,
    /// Whether the condition compares a count with a value that is not written as an integer, such as `1.095` for 1,095
    /// days.
    pub(super) has_fractional_count: bool,
    /// An unquoted number that the condition compares as text, such as `2024.10`, which earlier versions read as
    /// `2024.1`.
    pub(super) ambiguous_number: Option<String>,
}

/// How many of the request's values must match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SetOperator {
    /// No set operator: the key has at most one value.
    Single,
    /// `ForAnyValue:`
    Any,
    /// `ForAllValues:`, which also holds if there are no values.
    All,
}

/// A comparison with a list of values, at least one of which must match.
#[derive(Debug, Clone, PartialEq)]
enum Comparison {
    Text(Vec<Pattern>, Case),
    Arn(Vec<Vec<Pattern>>),
    Number(Order, Vec<f64>),
    /// In seconds since the epoch.
    Date(Order, Vec<i64>),
    Bool(Vec<bool>),
    Address(Vec<Network>),
    /// Whether the key is absent from the request.
    Null(Vec<bool>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Condition {
    /// Parses one member of an operator, such as `"StringEquals": {"s3:prefix": ["a", "b"]}`.
    pub(super) fn parse(operator: &str, key: &str, values: &Json) -> Result<Condition, String> {
        let key = Key::parse(key)?;
        let is_count = key.kind() == Kind::Number && key.source() != Some(Source::TlsVersion);
        let has_only_integers = values.has_only_integers();
        let is_quantity = operator.contains("Numeric") || operator.contains("Date");
        let normalised = is_quantity.then(|| values.normalised());
        let values = normalised.as_ref().unwrap_or(values);
        let ambiguous_number = values.ambiguous_number().map(str::to_owned);
        let values = values
            .texts()
            .filter(|values| !values.is_empty())
            .ok_or("the value must be a string or a non-empty array of strings")?;
        // Both clients and policies write the source of a copy with or without a leading slash.
        let is_copy_source = key.source() == Some(Source::Header(COPY_SOURCE));
        let without_slash =
            values.iter().map(|value| value.strip_prefix('/').filter(|_| is_copy_source).unwrap_or(value));
        let is_caller_arn = key.source() == Some(Source::CallerArn);
        let values: Vec<String> =
            without_slash.map(|value| if is_caller_arn { without_account(value) } else { value.to_owned() }).collect();
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        let (set, name) = match operator.split_once(':') {
            None => (SetOperator::Single, operator),
            Some(("ForAnyValue", name)) => (SetOperator::Any, name),
            Some(("ForAllValues", name)) => (SetOperator::All, name),
            Some((other, _)) => {
                return Err(format!("\"{other}:\" is neither \"ForAnyValue:\" nor \"ForAllValues:\""));
            }
        };
        if key.is_multivalued() && set == SetOperator::Single && name != "Null" {
            return Err(
                "the key can have several values, so the operator needs \"ForAnyValue:\" or \"ForAllValues:\"".into()
            );
        }
        let (name, if_exists) = match name.strip_suffix("IfExists") {
            Some("Null") | None => (name, false),
            Some(name) => (name, true),
        };
        let (negated, comparison) = parse_comparison(name, &values)?;
        if !comparison.applies_to(key.kind()) {
            return Err("the operator cannot be used with the type of this key".to_owned());
        }
        let names = values.iter().filter_map(|value| match key.source() {
            Some(Source::Header(KEY_ID)) => Some(encryption_key_name(value)),
            Some(Source::Header(COPY_SOURCE)) => value.split_once('/').map(|(bucket, _)| bucket.to_owned()),
            Some(_) | None => None,
        });
        let names = names.filter(|name| !name.contains(['*', '?', '$', '}'])).collect();
        let mut condition = Condition {
            has_fractional_count: is_count && matches!(comparison, Comparison::Number(..)) && !has_only_integers,
            ambiguous_number,
            key,
            set,
            if_exists,
            negated,
            comparison,
            names,
            varies_by_object: false,
        };
        let varies_by_object = condition.keys().any(Key::varies_by_object);
        condition.varies_by_object = varies_by_object;
        Ok(condition)
    }

    /// The key whose values the condition compares.
    pub(super) fn key(&self) -> &Key {
        &self.key
    }

    /// The patterns of a case-sensitive comparison of text that is not negated.
    pub(super) fn patterns(&self) -> Option<&[Pattern]> {
        let Comparison::Text(patterns, Case::Sensitive) = &self.comparison else {
            return None;
        };
        (!self.negated).then_some(patterns.as_slice())
    }

    /// The buckets that the condition names as the source of a copy.
    pub(super) fn source_buckets(&self) -> impl Iterator<Item = &str> {
        let is_source = self.key.source() == Some(Source::Header(COPY_SOURCE));
        self.names.iter().map(String::as_str).filter(move |_| is_source)
    }

    /// The condition keys that the condition depends on, including those in policy variables.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        let patterns: Vec<&Pattern> = match &self.comparison {
            Comparison::Text(patterns, _) => patterns.iter().collect(),
            Comparison::Arn(arns) => arns.iter().flatten().collect(),
            Comparison::Number(..)
            | Comparison::Date(..)
            | Comparison::Bool(_)
            | Comparison::Address(_)
            | Comparison::Null(_) => Vec::new(),
        };
        let in_values = patterns.into_iter().flat_map(Pattern::keys);
        std::iter::once(&self.key).chain(in_values)
    }

    /// Whether the request satisfies the condition.
    pub(super) fn holds(&self, facts: &dyn Facts) -> bool {
        let values = caller_values(facts, &self.key);
        if let Comparison::Null(expected) = &self.comparison {
            return expected.contains(&values.is_empty());
        }
        if values.is_empty() {
            return self.if_exists
                || match self.set {
                    SetOperator::Single => self.negated,
                    SetOperator::Any => false,
                    SetOperator::All => true,
                };
        }
        // A claim can be a list. Without a set operator, one matching value suffices, as on MinIO.
        if self.key.has_aliases() || (self.set == SetOperator::Single && matches!(self.key, Key::Claim(_))) {
            return values.iter().any(|value| self.matches(value, facts)) != self.negated;
        }
        let mut results = values.iter().map(|value| self.matches(value, facts) != self.negated);
        match self.set {
            SetOperator::Single | SetOperator::All => results.all(|is_match| is_match),
            SetOperator::Any => results.any(|is_match| is_match),
        }
    }

    fn matches(&self, value: &str, facts: &dyn Facts) -> bool {
        // A name, an alias and any ARN that ends with the name all select the same encryption key.
        let is_same_key =
            || self.key.source() == Some(Source::Header(KEY_ID)) && self.names.contains(&encryption_key_name(value));
        self.comparison.matches(value, facts) || is_same_key()
    }

    /// Whether the condition restricts a statement to specific networks or access keys, so that AWS does not consider
    /// the statement public.
    pub(super) fn is_narrow(&self) -> bool {
        let Some(source) = self.key.source() else {
            return false;
        };
        if self.negated || self.if_exists || self.set == SetOperator::All {
            return false;
        }
        match (&self.comparison, source) {
            (Comparison::Address(networks), Source::Address) => networks.iter().all(Network::is_narrow),
            (Comparison::Text(patterns, _), Source::Caller | Source::CallerName | Source::CallerArn) => {
                patterns.iter().all(Pattern::is_fixed)
            }
            (Comparison::Arn(arns), Source::CallerArn) => arns.iter().flatten().all(Pattern::is_fixed),
            (_, _) => false,
        }
    }
}

/// Parses an operator and its values. Returns whether the operator is negated, and its comparison.
fn parse_comparison(operator: &str, values: &[&str]) -> Result<(bool, Comparison), String> {
    let unknown = || format!("\"{operator}\" is not a condition operator");
    let texts = |wildcards, case| Ok::<Comparison, String>(Comparison::Text(parse_patterns(values, wildcards)?, case));
    Ok(match operator {
        "StringEquals" => (false, texts(Wildcards::No, Case::Sensitive)?),
        "StringNotEquals" => (true, texts(Wildcards::No, Case::Sensitive)?),
        "StringEqualsIgnoreCase" => (false, texts(Wildcards::No, Case::Ignored)?),
        "StringNotEqualsIgnoreCase" => (true, texts(Wildcards::No, Case::Ignored)?),
        "StringLike" => (false, texts(Wildcards::Yes, Case::Sensitive)?),
        "StringNotLike" => (true, texts(Wildcards::Yes, Case::Sensitive)?),
        "ArnEquals" | "ArnLike" => (false, Comparison::Arn(parse_each(values, parse_arn)?)),
        "ArnNotEquals" | "ArnNotLike" => (true, Comparison::Arn(parse_each(values, parse_arn)?)),
        "Bool" => (false, Comparison::Bool(parse_each(values, parse_bool)?)),
        "Null" => (false, Comparison::Null(parse_each(values, parse_bool)?)),
        "IpAddress" => (false, Comparison::Address(parse_each(values, |text| text.parse().ok())?)),
        "NotIpAddress" => (true, Comparison::Address(parse_each(values, |text| text.parse().ok())?)),
        _ => {
            let (is_numeric, order) = match (operator.strip_prefix("Numeric"), operator.strip_prefix("Date")) {
                (Some(order), _) => (true, order),
                (None, Some(order)) => (false, order),
                (None, None) => return Err(unknown()),
            };
            let (negated, order) = match order {
                "Equals" => (false, Order::Equal),
                "NotEquals" => (true, Order::Equal),
                "LessThan" => (false, Order::Less),
                "LessThanEquals" => (false, Order::LessOrEqual),
                "GreaterThan" => (false, Order::Greater),
                "GreaterThanEquals" => (false, Order::GreaterOrEqual),
                _ => return Err(unknown()),
            };
            let comparison = if is_numeric {
                Comparison::Number(order, parse_each(values, parse_number)?)
            } else {
                Comparison::Date(order, parse_each(values, parse_time)?)
            };
            (negated, comparison)
        }
    })
}

fn parse_patterns(values: &[&str], wildcards: Wildcards) -> Result<Vec<Pattern>, String> {
    values.iter().map(|value| Pattern::parse(value, wildcards)).collect()
}

fn parse_each<T>(values: &[&str], parse: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, String> {
    let parse_value =
        |value: &&str| parse(value).ok_or_else(|| format!("\"{value}\" is not a valid value for this operator"));
    values.iter().map(parse_value).collect()
}

fn parse_bool(text: &str) -> Option<bool> {
    let equals = |expected: &str| text.eq_ignore_ascii_case(expected);
    (equals("true") || equals("false")).then(|| equals("true"))
}

fn parse_number(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| number.is_finite())
}

/// The name of the cluster key that an ID, an alias or an ARN selects.
fn encryption_key_name(id: &str) -> String {
    let method = Method::Named { id: id.to_owned(), bucket_key: false, context: None };
    method.key_name().unwrap_or(id).to_owned()
}

fn parse_arn(text: &str) -> Option<Vec<Pattern>> {
    let text = if text == "*" { "arn:*:*:*:*:*" } else { text };
    let parts: Vec<&str> = text.splitn(ARN_PARTS, ':').collect();
    let parts = Some(parts).filter(|parts| parts.len() == ARN_PARTS && parts.first() == Some(&"arn"))?;
    let patterns = parts.iter().map(|part| Pattern::parse(part, Wildcards::Yes).ok());
    patterns.collect()
}

/// Normalises a caller's ARN to `arn:aws:iam:::user/KEY`, because access keys have no account.
fn without_account(arn: &str) -> String {
    let mut parts: Vec<&str> = arn.splitn(ARN_PARTS, ':').collect();
    if let [_, _, "iam", _, account, resource] = parts.as_mut_slice() {
        // As in `Principal`, `arn:aws:iam::KEY:root` names the access key `KEY`.
        if *resource == "root" && !account.contains(['*', '?']) {
            return format!("arn:aws:iam:::user/{account}");
        }
        *account = "";
    }
    parts.join(":")
}

/// Parses a time into seconds since the epoch. It is either that number, or a date such as `2026`, `2026-01-31`,
/// `2026-01-31T12:00Z` or `2026-01-31T12:00:00.5+02:00`.
pub(super) fn parse_time(text: &str) -> Option<i64> {
    let text = text.trim();
    let seconds = text.parse().ok().filter(|_| text.len() != "YYYY".len());
    seconds.or_else(|| clock::parse_iso(text).map(WallTime::seconds))
}

impl Comparison {
    /// Whether this comparison applies to keys of this type.
    fn applies_to(&self, kind: Kind) -> bool {
        match self {
            Comparison::Text(..) | Comparison::Null(_) => true,
            Comparison::Arn(_) => matches!(kind, Kind::Arn | Kind::Text | Kind::Texts),
            Comparison::Number(..) => matches!(kind, Kind::Number | Kind::Epoch),
            Comparison::Date(..) => matches!(kind, Kind::Date | Kind::Epoch),
            Comparison::Bool(_) => kind == Kind::Bool,
            Comparison::Address(_) => kind == Kind::Address,
        }
    }

    fn matches(&self, value: &str, facts: &dyn Facts) -> bool {
        match self {
            Comparison::Text(patterns, case) => patterns.iter().any(|pattern| pattern.matches(value, *case, facts)),
            Comparison::Arn(arns) => arns.iter().any(|parts| {
                if !facts.spend(value.len()) {
                    return false;
                }
                let mut value_parts = value.splitn(ARN_PARTS, ':');
                let is_match = |part: &Pattern| {
                    let text = value_parts.next();
                    text.is_some_and(|text| part.matches(text, Case::Sensitive, facts))
                };
                parts.iter().all(is_match)
            }),
            Comparison::Number(order, numbers) => {
                let value = parse_number(value);
                value.is_some_and(|value| numbers.iter().any(|number| order.holds(&value, number)))
            }
            Comparison::Date(order, dates) => {
                let value = parse_time(value);
                value.is_some_and(|value| dates.iter().any(|date| order.holds(&value, date)))
            }
            Comparison::Bool(expected) => parse_bool(value).is_some_and(|value| expected.contains(&value)),
            Comparison::Address(networks) => {
                let address = value.parse().ok();
                address.is_some_and(|address| networks.iter().any(|network| network.contains(address)))
            }
            Comparison::Null(_) => false,
        }
    }
}

impl Order {
    fn holds<T: PartialOrd>(self, value: &T, other: &T) -> bool {
        match self {
            Order::Equal => value == other,
            Order::Less => value < other,
            Order::LessOrEqual => value <= other,
            Order::Greater => value > other,
            Order::GreaterOrEqual => value >= other,
        }
    }
}

#[cfg(test)]
mod tests;
