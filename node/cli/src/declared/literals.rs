//! Rejects TOML values that would be applied differently from how they are written.
//!
//! Deserialisation loses the spelling of a value without quotes: `2024.10` becomes 2024.1, and `2024_10` becomes 202410. As the
//! prefix of a lifecycle rule, either would delete other objects than the file names. This check therefore reads the source text.
//!
//! The *documents* of a bucket are its policy and its CORS, lifecycle and website configurations.

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use trellis_s3api::front::document::Kind;

/// The settings that must be tables. Serde also reads a struct from a list, so `quota = []` would remove a quota.
const TABLES: [&[&str]; 6] = [
    &["role", "rate"],
    &["key", "rate"],
    &["layout"],
    &["bucket", "quota"],
    &["bucket", "consistency"],
    &["bucket", "default_retention"],
];

pub(super) fn check(text: &str) -> Result<(), String> {
    let root = DeTable::parse(text).map_err(|error| error.to_string())?;
    check_table(text, &mut Vec::new(), root.get_ref())
}

fn check_table<'t>(text: &str, path: &mut Vec<&'t str>, table: &'t DeTable<'_>) -> Result<(), String> {
    for (name, value) in table {
        path.push(name.get_ref());
        check_value(text, path, value)?;
        path.pop();
    }
    Ok(())
}

fn check_value<'t>(text: &str, path: &mut Vec<&'t str>, value: &'t Spanned<DeValue<'_>>) -> Result<(), String> {
    let literal = text.get(value.span()).unwrap_or_default();
    let misread_error = |parsed: String| {
        (parsed != literal)
            .then(|| format!("= {literal} would be read as {parsed}; if it is text, write \"{literal}\""))
    };
    let problem = match value.get_ref() {
        DeValue::Table(table) => return check_table(text, path, table),
        DeValue::Array(_) if TABLES.contains(&path.as_slice()) => Some("must be a table, not a list".to_owned()),
        DeValue::Array(items) => return items.iter().try_for_each(|item| check_value(text, path, item)),
        DeValue::String(_) | DeValue::Boolean(_) => None,
        // A float is checked even in a numeric field, because the author of `1.000` may have meant a thousand.
        DeValue::Float(number) => misread_error(serde_json::json!(number.as_str().parse::<f64>().ok()).to_string()),
        DeValue::Integer(_) | DeValue::Datetime(_) if !is_text(path) => None,
        DeValue::Integer(number) => {
            let parsed = i64::from_str_radix(number.as_str(), number.radix());
            misread_error(parsed.map_err(|error| error.to_string())?.to_string())
        }
        DeValue::Datetime(time) => misread_error(time.to_string()),
    };
    problem.map_or(Ok(()), |problem| {
        let line = text.bytes().take(value.span().start).filter(|byte| *byte == b'\n').count() + 1;
        Err(format!("line {line}: {} {problem}", path.join(".")))
    })
}

/// Whether the path leads to a text field of a document. Other fields have types, which deserialisation enforces.
fn is_text(path: &[&str]) -> bool {
    if let ["policy", "document", fields @ ..]
    | ["key" | "role", "limit" | "trust_policy", fields @ ..]
    | ["key" | "role", "inline", _, fields @ ..] = path
    {
        return !Kind::Policy.is_quantity(fields);
    }
    let ["bucket", document, fields @ ..] = path else {
        return false;
    };
    let mut kinds = [Kind::Policy, Kind::Cors, Kind::Lifecycle, Kind::Website].into_iter();
    kinds.any(|kind| kind.setting().name() == *document && !kind.is_quantity(fields))
}
