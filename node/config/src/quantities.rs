//! Converts values with units, such as `"1h30m"`, for the integer keys whose names end in a unit.

use std::time::Duration;

use toml::de::{DeTable, DeValue};
use trellis_env::units::{InvalidQuantity, parse_duration_in, parse_rate, parse_seconds, parse_size};

use crate::{BadValue, bad_value};

/// Converts a text to the unit of a key.
type Parser = fn(&str) -> Result<u64, InvalidQuantity>;

/// The parser for the key with this name, if the name ends in a unit.
pub(crate) fn parser(name: &str) -> Option<Parser> {
    let parser: Parser = match name {
        // A capacity has its own type, which accepts units.
        "capacity_bytes" => return None,
        _ if name.ends_with("_bytes_per_s") => parse_rate,
        _ if name.ends_with("_per_s") => return None,
        _ if name.ends_with("_kib_s") => |text| parse_rate(text).map(|rate| rate / 1024),
        _ if name.ends_with("_bytes") => parse_size,
        _ if name.ends_with("_ms") => |text| parse_duration_in(text, Duration::from_millis(1), "milliseconds"),
        _ if name.ends_with("_s") => parse_seconds,
        _ => return None,
    };
    Some(parser)
}

/// Replaces the strings of such keys with integers. `digits` is empty, and stores the text that the integers borrow.
pub(crate) fn convert<'t>(root: &mut DeTable<'t>, digits: &'t mut Vec<String>) -> Result<(), BadValue> {
    let mut values = Vec::new();
    collect(root, "", &mut values)?;
    digits.extend(values.iter().map(|(number, _)| number.to_string()));
    let digits: &'t [String] = digits;
    for ((_, value), text) in values.into_iter().zip(digits) {
        if let Ok(integer) = DeValue::parse(text) {
            *value = integer.into_inner();
        }
    }
    Ok(())
}

/// Adds each string to convert, with its number, to `values`. `prefix` is the start of the keys in `table`.
fn collect<'v, 't>(
    table: &'v mut DeTable<'t>,
    prefix: &str,
    values: &mut Vec<(u64, &'v mut DeValue<'t>)>,
) -> Result<(), BadValue> {
    for (name, value) in table.iter_mut() {
        let name = name.get_ref();
        let value = value.get_mut();
        let key = format!("{prefix}{name}");
        if let Some((parse, text)) = parser(name).zip(value.as_str()) {
            let number = text.parse::<u64>().or_else(|_| parse(text));
            let problem = |error| format!("{text:?} is invalid: {error}");
            let number = number.map_err(|error| bad_value(key.clone(), problem(error)))?;
            values.push((number, value));
        } else if let DeValue::Table(table) = value {
            collect(table, &format!("{key}."), values)?;
        } else if let DeValue::Array(items) = value {
            for item in items.iter_mut() {
                if let DeValue::Table(table) = item.get_mut() {
                    collect(table, &format!("{key}."), values)?;
                }
            }
        }
    }
    Ok(())
}
