//! Matching of object keys against the `prefix` and `suffix` of a notification filter.
//!
//! AWS requires these values to be URL-encoded (`my+cats/`, `day%3D1/`). MinIO takes them literally, except that `*`
//! matches any text (`images/*`, `*.jpg`). A value does not indicate which spelling it uses, so a key matches if it
//! matches either interpretation.

use std::borrow::Cow;

use crate::http::uri::decode;

pub(super) fn has_prefix(key: &str, filter: &str) -> bool {
    INTERPRETATIONS.iter().any(|interpret| {
        let mut segments = filter.split('*').map(interpret);
        let rest = segments.next().and_then(|first| key.strip_prefix(&*first));
        rest.and_then(|rest| segments.try_fold(rest, |rest, segment| Some(rest.split_once(&*segment)?.1))).is_some()
    })
}

pub(super) fn has_suffix(key: &str, filter: &str) -> bool {
    INTERPRETATIONS.iter().any(|interpret| {
        let mut segments = filter.rsplit('*').map(interpret);
        let rest = segments.next().and_then(|last| key.strip_suffix(&*last));
        rest.and_then(|rest| segments.try_fold(rest, |rest, segment| Some(rest.rsplit_once(&*segment)?.0))).is_some()
    })
}

/// The two interpretations of the text between two wildcards.
const INTERPRETATIONS: [fn(&str) -> Cow<'_, str>; 2] = [literal, url_decoded];

fn literal(segment: &str) -> Cow<'_, str> {
    Cow::Borrowed(segment)
}

fn url_decoded(segment: &str) -> Cow<'_, str> {
    decode(&segment.replace('+', " ")).map_or(Cow::Borrowed(segment), Cow::Owned)
}
