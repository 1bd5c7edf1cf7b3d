//! What S3 knows: the headers, parameters and values of its operations, as `service-model.txt` names them.
//!
//! What S3 does not know means nothing to it, so it means nothing here. What it does know must be honoured or refused,
//! for a client that sends it relies on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

const FILE: &str = include_str!("service-model.txt");
/// Parameters that stand in the addresses of operations, but tell none of them from its neighbours: S3 passes over them
/// where they do not belong.
const NOT_SELECTING: [&str; 4] = ["list-type", "select-type", "session", "renameObject"];

static KNOWN: LazyLock<Known> = LazyLock::new(Known::read);

#[derive(Default)]
struct Known {
    /// Operations with the headers that they understand, in lower case.
    headers: BTreeSet<(&'static str, &'static str)>,
    /// Operations with the parameters that they understand.
    parameters: BTreeSet<(&'static str, &'static str)>,
    /// Parameters that tell operations apart.
    selectors: BTreeSet<&'static str>,
    /// The values of the headers that have few.
    values: BTreeMap<&'static str, Vec<&'static str>>,
}

/// Whether S3 knows the header, which is in lower case, as one of this operation.
pub(super) fn is_header(operation: &str, name: &str) -> bool {
    KNOWN.headers.contains(&(operation, name))
}

/// Whether S3 knows the parameter as one of this operation.
pub(super) fn is_parameter(operation: &str, name: &str) -> bool {
    KNOWN.parameters.contains(&(operation, name))
}

/// Whether the parameter names an operation, such as `acl`.
pub(crate) fn is_selector(name: &str) -> bool {
    KNOWN.selectors.contains(name)
}

/// Whether the header can have this value; most can have any.
pub(super) fn is_value(header: &str, value: &str) -> bool {
    KNOWN.values.get(header).is_none_or(|values| values.contains(&value))
}

/// The headers that an operation understands.
pub(super) fn headers_of(operation: &str) -> impl Iterator<Item = &'static str> {
    let all = KNOWN.headers.iter();
    all.filter(move |(owner, _)| *owner == operation).map(|(_, name)| *name)
}

impl Known {
    fn read() -> Known {
        let mut known = Known::default();
        let mut operation = "";
        for words in lines() {
            match words.as_slice() {
                ["operation", name, _, address, _] => {
                    operation = name;
                    known.selectors.extend(selectors(address));
                }
                ["headers", names @ ..] => known.headers.extend(names.iter().map(|name| (operation, *name))),
                ["parameters", names @ ..] => known.parameters.extend(names.iter().map(|name| (operation, *name))),
                ["values", header, values @ ..] => {
                    known.values.insert(header, values.to_vec());
                }
                _ => {}
            }
        }
        known.selectors.extend(["uploadId", "partNumber"]);
        // Buckets that receive logs have it; the model leaves it out.
        known.values.entry("x-amz-acl").or_default().push("log-delivery-write");
        known.selectors.retain(|name| !NOT_SELECTING.contains(name));
        known
    }
}

/// The names in the query of an address.
fn selectors(address: &'static str) -> impl Iterator<Item = &'static str> {
    let query = address.split_once('?').map_or("", |(_, query)| query);
    let names = query.split('&').filter_map(|pair| pair.split('=').next());
    names.filter(|name| !name.is_empty())
}

/// The lines of the file as words, without comments; a line that is indented belongs to the one before.
fn lines() -> Vec<Vec<&'static str>> {
    let mut lines: Vec<Vec<&str>> = Vec::new();
    for line in FILE.lines().filter(|line| !line.starts_with('#')) {
        let words = line.split_whitespace();
        match lines.last_mut().filter(|_| line.starts_with(' ')) {
            Some(before) => before.extend(words),
            None => lines.push(words.collect()),
        }
    }
    lines
}

/// A new version of the file shows here what S3 has learned.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::fault::Code;
    use crate::object::STORAGE_CLASSES;
    use crate::routing::operation::{Scope, Support};
    use crate::routing::table::TABLE;

    /// Other names of operations that have a row, and an operation on buckets of another kind.
    const WITHOUT_ROW: [&str; 5] = [
        "GetBucketLifecycle",
        "GetBucketNotification",
        "PutBucketLifecycle",
        "PutBucketNotification",
        "ListDirectoryBuckets",
    ];
    /// Headers without `x-amz-` are honoured by every operation that knows them.
    const STANDARD_HEADERS: [&str; 13] = [
        "cache-control",
        "content-disposition",
        "content-encoding",
        "content-language",
        "content-length",
        "content-md5",
        "content-type",
        "expires",
        "if-match",
        "if-modified-since",
        "if-none-match",
        "if-unmodified-since",
        "range",
    ];
    /// Errors about archives and other things that are refused.
    const ERRORS_OF_REFUSED: [&str; 7] = [
        "EncryptionTypeMismatch",
        "IdempotencyParameterMismatch",
        "InvalidObjectState",
        "InvalidWriteOffset",
        "ObjectAlreadyInActiveTierError",
        "ObjectNotInActiveTierError",
        "TooManyParts",
    ];
    /// Storage classes of buckets that are not ordinary ones.
    const CLASSES_ELSEWHERE: [&str; 7] = [
        "OUTPOSTS",
        "SNOW",
        "EXPRESS_ONEZONE",
        "FSX_OPENZFS",
        "FSX_ONTAP",
        "AWS_BACKUP_WARM",
        "AWS_BACKUP_LOW_COST_WARM",
    ];

    #[test]
    fn every_operation_of_s3_has_its_row() {
        let mut found = 0;
        for words in lines() {
            let ["operation", name, method, address, _] = words.as_slice() else {
                continue;
            };
            if WITHOUT_ROW.contains(name) {
                continue;
            }
            let row = TABLE.iter().find(|row| row.name == *name);
            let row = row.unwrap_or_else(|| panic!("S3 has learned {name}, so it needs a row in the table"));
            let scope = match address.split('?').next() {
                Some("/") => Scope::Service,
                Some("/{Bucket}") => Scope::Bucket,
                _ => Scope::Object,
            };
            assert_eq!((row.method, row.scope), (*method, scope), "{name}");
            for selector in selectors(address).filter(|selector| *selector != "select-type") {
                assert!(row.knows_parameter(selector), "{name} is selected by {selector}");
            }
            found += 1;
        }
        let others = TABLE.iter().filter(|row| row.name != "PostObject");
        assert_eq!(found, others.count(), "a row is about no operation of S3");
    }

    #[test]
    fn rows_name_what_s3_knows() {
        for row in TABLE.iter().filter(|row| row.name != "PostObject") {
            for name in row.parameters {
                let ours = (row.name, *name) == ("ListParts", "encoding-type");
                assert!(is_parameter(row.name, name) || ours, "{}: {name}", row.name);
            }
            for name in row.headers.iter().copied().flatten() {
                assert!(is_header(row.name, name), "{}: {name}", row.name);
            }
            let works = matches!(row.support, Support::Full(_));
            for name in headers_of(row.name).filter(|name| works && !name.starts_with("x-amz-")) {
                assert!(STANDARD_HEADERS.contains(&name), "{}: {name} is new", row.name);
            }
        }
    }

    #[test]
    fn errors_have_the_status_that_s3_gives_them() {
        for words in lines() {
            let ["error", name, status] = words.as_slice() else {
                continue;
            };
            let code = Code::ALL.iter().find(|code| code.name() == *name);
            let ours = code.map(|code| code.status().as_u16().to_string());
            let expected = (!ERRORS_OF_REFUSED.contains(name)).then(|| (*status).to_owned());
            assert_eq!(ours, expected, "{name}");
        }
    }

    #[test]
    fn storage_classes_are_those_of_s3() {
        let mut ours = [STORAGE_CLASSES.as_slice(), CLASSES_ELSEWHERE.as_slice()].concat();
        let mut theirs = KNOWN.values["x-amz-storage-class"].clone();
        ours.sort_unstable();
        theirs.sort_unstable();
        assert_eq!(ours, theirs);
    }
}
