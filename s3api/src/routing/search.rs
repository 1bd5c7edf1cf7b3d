//! The headers and parameters that turn ListObjectsV2 into a search.

use hyper::header::HeaderMap;

use crate::http::error::S3Error;
use crate::http::uri::Query;

/// The headers that carry a query. They are also accepted as parameters.
pub(crate) const HEADERS: [&str; 2] = ["x-trellis-query", "x-tigris-query"];
const PARAMETER: &str = "search";

/// The name and the value of every header and parameter that carries a query.
pub(crate) fn queries<'r>(parameters: &'r Query, headers: &'r HeaderMap) -> impl Iterator<Item = (&'r str, &'r [u8])> {
    let is_header = |name: &str| HEADERS.iter().any(|header| header.eq_ignore_ascii_case(name));
    let in_url = parameters.iter();
    let in_url = in_url.filter(move |(name, _)| *name == PARAMETER || is_header(name));
    let in_headers = headers.iter().filter(move |(name, _)| is_header(name.as_str()));
    in_headers
        .map(|(name, value)| (name.as_str(), value.as_bytes()))
        .chain(in_url.map(|(name, value)| (name, value.as_bytes())))
}

/// Rejects a query on a listing that cannot apply it, because the client would mistake all entries for matches.
pub(super) fn check(operation: &str, parameters: &Query, headers: &HeaderMap) -> Result<(), S3Error> {
    if !operation.starts_with("List") || operation == "ListObjectsV2" {
        return Ok(());
    }
    queries(parameters, headers).next().map_or(Ok(()), |(name, value)| {
        let message = format!("{operation} does not support a query. Use ListObjectsV2 (list-type=2).");
        Err(S3Error::argument(name, &String::from_utf8_lossy(value), message))
    })
}
