//! The headers, parameters and values that S3 defines for each operation, parsed from `service-model.txt`.
//!
//! S3 ignores input that it does not define, and so does this server. Input that S3 defines must be either honoured or
//! rejected, because a client that sends it relies on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

const FILE: &str = include_str!("service-model.txt");
/// Parameters that appear in the URI of an operation but do not select it: S3 ignores them in other operations.
const NOT_SELECTING: [&str; 4] = ["list-type", "select-type", "session", "renameObject"];

static MODEL: LazyLock<ServiceModel> = LazyLock::new(ServiceModel::parse);

#[derive(Default)]
struct ServiceModel {
    /// Pairs of an operation and one of its headers, in lower case.
    headers: BTreeSet<(&'static str, &'static str)>,
    /// Pairs of an operation and one of its query parameters.
    parameters: BTreeSet<(&'static str, &'static str)>,
    /// The parameters that select an operation.
    selectors: BTreeSet<&'static str>,
    /// The allowed values of the headers that are enumerations.
    values: BTreeMap<&'static str, Vec<&'static str>>,
}

/// Whether S3 defines this header, given in lower case, for the operation.
pub(super) fn is_header(operation: &str, name: &str) -> bool {
    MODEL.headers.contains(&(operation, name))
}

/// Whether S3 defines this parameter for the operation.
pub(super) fn is_parameter(operation: &str, name: &str) -> bool {
    MODEL.parameters.contains(&(operation, name))
}

/// Whether the parameter names an operation, such as `acl`.
pub(crate) fn is_selector(name: &str) -> bool {
    MODEL.selectors.contains(name)
}

/// Whether S3 allows this value for the header. Most headers allow any value.
pub(super) fn is_value(header: &str, value: &str) -> bool {
    MODEL.values.get(header).is_none_or(|values| values.contains(&value))
}

/// The headers that S3 defines for an operation.
pub(super) fn headers_for(operation: &str) -> impl Iterator<Item = &'static str> {
    let all = MODEL.headers.iter();
    all.filter(move |(candidate, _)| *candidate == operation).map(|(_, name)| *name)
}

impl ServiceModel {
    fn parse() -> ServiceModel {
        let mut model = ServiceModel::default();
        let mut operation = "";
        for words in lines() {
            match words.as_slice() {
                ["operation", name, _, uri, _] => {
                    operation = name;
                    model.selectors.extend(selectors(uri));
                }
                ["headers", names @ ..] => model.headers.extend(names.iter().map(|name| (operation, *name))),
                ["parameters", names @ ..] => model.parameters.extend(names.iter().map(|name| (operation, *name))),
                ["values", header, values @ ..] => {
                    model.values.insert(header, values.to_vec());
                }
                _ => {}
            }
        }
        model.selectors.extend(["uploadId", "partNumber"]);
        // S3 accepts this canned ACL for buckets that receive logs, but the model omits it.
        model.values.entry("x-amz-acl").or_default().push("log-delivery-write");
        model.selectors.retain(|name| !NOT_SELECTING.contains(name));
        model
    }
}

/// The parameter names in the query of an operation's URI.
fn selectors(uri: &'static str) -> impl Iterator<Item = &'static str> {
    let query = uri.split_once('?').map_or("", |(_, query)| query);
    let names = query.split('&').filter_map(|pair| pair.split('=').next());
    names.filter(|name| !name.is_empty())
}

/// Splits the file into lines of words, without comments. An indented line continues the previous one.
fn lines() -> Vec<Vec<&'static str>> {
    let mut lines: Vec<Vec<&str>> = Vec::new();
    for line in FILE.lines().filter(|line| !line.starts_with('#')) {
        let words = line.split_whitespace();
        match lines.last_mut().filter(|_| line.starts_with(' ')) {
            Some(previous) => previous.extend(words),
            None => lines.push(words.collect()),
        }
    }
    lines
}

/// After an update of `service-model.txt`, these tests report the additions to S3.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::error::Code;
    use crate::object::STORAGE_CLASSES;
    use crate::routing::operation::{Scope, Support};
    use crate::routing::table::TABLE;

    /// Deprecated aliases of operations in the table, and an operation on directory buckets.
    const WITHOUT_ROW: [&str; 5] = [
        "GetBucketLifecycle",
        "GetBucketNotification",
        "PutBucketLifecycle",
        "PutBucketNotification",
        "ListDirectoryBuckets",
    ];
    /// The headers without `x-amz-`. Every operation for which S3 defines one honours it.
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
    /// The errors of unsupported features, such as archives.
    const UNSUPPORTED_ERRORS: [&str; 8] = [
        "EncryptionTypeMismatch",
        "IdempotencyParameterMismatch",
        "InvalidObjectState",
        "InvalidWriteOffset",
        "NoSuchPart",
        "ObjectAlreadyInActiveTierError",
        "ObjectNotInActiveTierError",
        "TooManyParts",
    ];
    /// The storage classes that general purpose buckets do not have.
    const UNSUPPORTED_CLASSES: [&str; 7] = [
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
        let mut checked = 0;
        for words in lines() {
            let ["operation", name, method, uri, _] = words.as_slice() else {
                continue;
            };
            if WITHOUT_ROW.contains(name) {
                continue;
            }
            let row = TABLE.iter().find(|row| row.name == *name);
            let row = row.unwrap_or_else(|| panic!("the S3 operation {name} has no row in the table"));
            let scope = match uri.split('?').next() {
                Some("/") => Scope::Service,
                Some("/{Bucket}") => Scope::Bucket,
                _ => Scope::Object,
            };
            assert_eq!((row.method, row.scope), (*method, scope), "{name}");
            for selector in selectors(uri).filter(|selector| *selector != "select-type") {
                assert!(row.supports_parameter(selector), "{name} is selected by {selector}");
            }
            checked += 1;
        }
        let s3_rows = TABLE.iter().filter(|row| row.name != "PostObject");
        assert_eq!(checked, s3_rows.count(), "the table has a row for an operation that S3 does not define");
    }

    #[test]
    fn rows_list_only_parameters_and_headers_that_s3_defines() {
        for row in TABLE.iter().filter(|row| row.name != "PostObject") {
            for name in row.parameters {
                let is_extension = (row.name, *name) == ("ListParts", "encoding-type");
                assert!(is_parameter(row.name, name) || is_extension, "{}: {name}", row.name);
            }
            for name in row.headers.iter().copied().flatten() {
                assert!(is_header(row.name, name), "{}: {name}", row.name);
            }
            let is_implemented = matches!(row.support, Support::Full(_));
            for name in headers_for(row.name).filter(|name| is_implemented && !name.starts_with("x-amz-")) {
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
            let actual = code.map(|code| code.status().as_u16().to_string());
            let expected = (!UNSUPPORTED_ERRORS.contains(name)).then(|| (*status).to_owned());
            assert_eq!(actual, expected, "{name}");
        }
    }

    #[test]
    fn storage_classes_are_those_of_s3() {
        let mut classified = [STORAGE_CLASSES.as_slice(), UNSUPPORTED_CLASSES.as_slice()].concat();
        let mut in_model = MODEL.values["x-amz-storage-class"].clone();
        classified.sort_unstable();
        in_model.sort_unstable();
        assert_eq!(classified, in_model);
    }
}
