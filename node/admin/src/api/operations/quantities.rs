//! Parses the sizes and rates that a user types into the console, with the syntax of the CLI.

use serde::{Deserialize, Serialize};
use trellis_env::units::{parse_rate, parse_size};

use crate::context::AdminContext;
use crate::error::AdminError;

/// A size or a rate as a user has typed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Quantity {
    /// What the text describes.
    pub kind: QuantityKind,
    /// A number with a unit, or `0`.
    pub text: String,
}

/// What a quantity describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum QuantityKind {
    /// A size such as `1.5 GiB`.
    Size,
    /// A rate such as `2 Mbit/s` or `250 kB/s`.
    Rate,
}

pub(crate) fn parse(_: &AdminContext, Quantity { kind, text }: Quantity) -> Result<u64, AdminError> {
    bytes(kind, text.trim()).map_err(AdminError::invalid)
}

fn bytes(kind: QuantityKind, text: &str) -> Result<u64, String> {
    let result = match kind {
        _ if text == "0" => Ok(0),
        // `100` is hardly meant as 100 bytes.
        QuantityKind::Size if !text.contains(char::is_alphabetic) => {
            return Err("expected a size with a unit, such as 100 GiB".to_owned());
        }
        QuantityKind::Size => parse_size(text),
        QuantityKind::Rate => parse_rate(text),
    };
    result.map_err(|error| error.to_string())
}
