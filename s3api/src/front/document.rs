//! The policy, CORS, lifecycle and website documents of a bucket, for callers other than S3 clients. They are validated
//! exactly as the S3 operations validate them.

use std::collections::BTreeSet;

use hyper::StatusCode;
use serde_json::{Map, Value};

use crate::access::json::Json;
use crate::access::policy::POLICY_MAX_BYTES;
use crate::bucket::{BucketInfo, BucketName};
use crate::http::error::{Code, S3Error};
use crate::http::xml::Writer;
use crate::s3::ops::settings::policy;
use crate::settings::lifecycle::{self, MinimumSize};
use crate::settings::website::{self, Website};
use crate::settings::{Setting, Settings, SettingsChange, cors};
use crate::store::ObjectStore;

/// The JSON field in which the AWS CLI prints the minimum-size header of a lifecycle configuration.
const MINIMUM_SIZE_FIELD: &str = "TransitionDefaultMinimumObjectSize";

/// The fields whose values are lists.
const LIST_FIELDS: [&str; 10] = [
    "AllowedHeaders",
    "AllowedMethods",
    "AllowedOrigins",
    "CORSRules",
    "ExposeHeaders",
    "NoncurrentVersionTransitions",
    "RoutingRules",
    "Rules",
    "Tags",
    "Transitions",
];

/// The fields whose values are numbers or times. All other single values are text, or `true` or `false`.
const QUANTITY_FIELDS: [&str; 8] = [
    "Date",
    "Days",
    "DaysAfterInitiation",
    "MaxAgeSeconds",
    "NewerNoncurrentVersions",
    "NoncurrentDays",
    "ObjectSizeGreaterThan",
    "ObjectSizeLessThan",
];

/// The type of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A bucket policy.
    Policy,
    /// A CORS configuration.
    Cors,
    /// A lifecycle configuration.
    Lifecycle,
    /// A website configuration.
    Website,
}

/// A valid document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Document {
    /// The document as it is stored. Parsing it again gives the same text.
    pub text: String,
    /// The IDs and names of the access keys in a policy.
    pub principals: BTreeSet<String>,
    /// The buckets in the `s3:x-amz-copy-source` conditions of a policy, which must not be aliases.
    pub source_buckets: BTreeSet<String>,
}

/// Why a document was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct DocumentError {
    /// The status of the corresponding S3 error.
    pub status: StatusCode,
    /// The message of that error.
    pub message: String,
}

impl From<S3Error> for DocumentError {
    fn from(error: S3Error) -> Self {
        DocumentError { status: error.code.status(), message: error.message.into_owned() }
    }
}

impl Kind {
    /// The setting that stores the document.
    pub fn setting(self) -> Setting {
        match self {
            Kind::Policy => Setting::Policy,
            Kind::Cors => Setting::Cors,
            Kind::Lifecycle => Setting::Lifecycle,
            Kind::Website => Setting::Website,
        }
    }

    /// Whether the value at this path of field names is a number or a time, so that its spelling does not matter.
    pub fn is_quantity(self, path: &[&str]) -> bool {
        match (self, path) {
            (Kind::Policy, [.., "Condition", operator, _]) => operator.contains("Numeric") || operator.contains("Date"),
            (Kind::Policy, _) | (_, []) => false,
            (_, [.., field]) => QUANTITY_FIELDS.contains(field),
        }
    }

    /// Validates a document, which is in the JSON format of the AWS CLI or, except for a policy, in the XML format of
    /// S3.
    pub fn parse(self, bucket: &BucketName, text: &str) -> Result<Document, DocumentError> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let text = match self {
            Kind::Policy => {
                let parsed = policy::parse(check_size(text, POLICY_MAX_BYTES as u64)?, bucket)?;
                self.check_numbers(&mut Vec::new(), &serde_json::from_str(text).unwrap_or_default())?;
                return Ok(Document {
                    text: text.to_owned(),
                    principals: parsed.keys().map(str::to_owned).collect(),
                    source_buckets: parsed.source_buckets().into_iter().map(str::to_owned).collect(),
                });
            }
            Kind::Cors => {
                let (xml, _) = as_xml(self, "CORSConfiguration", text)?;
                cors::Rules::parse(check_size(&xml, cors::DOCUMENT_MAX_BYTES)?.as_bytes())?.1
            }
            Kind::Lifecycle => {
                let (xml, size) = as_xml(self, "LifecycleConfiguration", text)?;
                size.append_to(lifecycle::accept(xml.as_bytes())?)
            }
            Kind::Website => {
                let (xml, _) = as_xml(self, "WebsiteConfiguration", text)?;
                Website::accept(check_size(&xml, website::DOCUMENT_MAX_BYTES)?.as_bytes())?
            }
        };
        Ok(Document { text, ..Document::default() })
    }

    /// The change that sets a document, or removes it if `text` is `None`. `settings` are the current settings of the
    /// bucket.
    pub async fn change(
        self,
        store: &dyn ObjectStore,
        bucket: &BucketInfo,
        settings: &Settings,
        text: Option<&str>,
    ) -> Result<SettingsChange, DocumentError> {
        let document = text.map(|text| self.parse(&bucket.name, text)).transpose()?;
        let text = document.map(|document| document.text);
        match self {
            Kind::Policy => Ok(policy::change(store, bucket, settings, text).await?),
            Kind::Cors | Kind::Lifecycle | Kind::Website => Ok(SettingsChange::from([(self.setting(), text)])),
        }
    }

    /// Rejects a floating-point number where text is expected. Parsing loses its spelling, so `2024.10` would become
    /// `2024.1`.
    fn check_numbers<'v>(self, path: &mut Vec<&'v str>, value: &'v Value) -> Result<(), S3Error> {
        match value {
            Value::Object(fields) => fields.iter().try_for_each(|(name, value)| {
                path.push(name);
                let result = self.check_numbers(path, value);
                path.pop();
                result
            }),
            Value::Array(items) => items.iter().try_for_each(|item| self.check_numbers(path, item)),
            Value::Number(number) if number.is_f64() && !self.is_quantity(path) => Err(invalid(format!(
                "The field {} is text, but its value was read as the number {number}; put it in quotes",
                path.join(".")
            ))),
            Value::Number(_) | Value::String(_) | Value::Bool(_) | Value::Null => Ok(()),
        }
    }
}

fn check_size(text: &str, max_bytes: u64) -> Result<&str, S3Error> {
    if text.len() as u64 <= max_bytes {
        Ok(text)
    } else {
        Err(invalid(format!("The document is larger than {max_bytes} bytes")))
    }
}

fn invalid(message: String) -> S3Error {
    S3Error::with(Code::InvalidArgument, message)
}

/// Converts JSON to XML, and separates the value that S3 transmits in a header.
fn as_xml(kind: Kind, root: &'static str, text: &str) -> Result<(String, MinimumSize), S3Error> {
    if text.starts_with('<') {
        let (xml, size) = MinimumSize::split(text);
        return Ok((xml.to_owned(), size));
    }
    let fields = serde_json::from_str::<Map<String, Value>>(text);
    let mut fields =
        fields.map_err(|error| invalid(format!("The document is neither XML nor a JSON object: {error}")))?;
    let size = (kind == Kind::Lifecycle).then(|| fields.remove(MINIMUM_SIZE_FIELD)).flatten();
    let size = size.map(|size| MinimumSize::parse(size.as_str().unwrap_or_default()));
    let mut writer = Writer::new(root);
    write_fields(&mut writer, &fields)?;
    kind.check_numbers(&mut Vec::new(), &Value::Object(fields))?;
    // A map keeps only the last of several fields with the same name, whereas `Json` rejects them.
    serde_json::from_str::<Json>(text).map_err(|error| invalid(format!("The field {error}; remove or merge one")))?;
    Ok((writer.finish(), size.transpose()?.unwrap_or_default()))
}

fn write_fields(writer: &mut Writer, fields: &Map<String, Value>) -> Result<(), S3Error> {
    for (name, value) in fields {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            let problem = format!("Unknown field {name:?}; use the names of the AWS CLI, such as AllowedOrigins");
            return Err(invalid(problem));
        }
        write_value(writer, name, value)?;
    }
    Ok(())
}

/// Checks that a field has the expected JSON type. XML cannot distinguish an empty list or object from no value, and a
/// lifecycle filter without a value matches every object.
fn check_type(name: &str, value: &Value) -> Result<(), S3Error> {
    let problem = match (value, LIST_FIELDS.contains(&name)) {
        (Value::Array(items), true) if items.is_empty() && name == "Tags" => "is empty; add a tag or remove it",
        (Value::Array(_), true) => return Ok(()),
        (Value::Array(_), false) => "must not be a list",
        (_, true) => "must be a list",
        (Value::Object(fields), false) if fields.is_empty() && name != "Filter" => "is empty; set it or remove it",
        (_, false) => return Ok(()),
    };
    Err(invalid(format!("The field {name} {problem}")))
}

fn write_value(writer: &mut Writer, name: &str, value: &Value) -> Result<(), S3Error> {
    const DATE_BYTES: usize = "2030-01-01".len();
    check_type(name, value)?;
    let mut result = Ok(());
    match value {
        Value::Object(fields) => writer.group(name, |writer| result = write_fields(writer, fields)),
        // A list has the plural name of its elements. Only routing rules are enclosed in an element of that name.
        Value::Array(items) => {
            let singular = name.strip_suffix('s').unwrap_or(name);
            let write = |writer: &mut Writer| items.iter().try_for_each(|item| write_value(writer, singular, item));
            match name {
                "RoutingRules" => writer.group(name, |writer| result = write(writer)),
                _ => return write(writer),
            }
        }
        Value::String(date) if name == "Date" && date.len() == DATE_BYTES => {
            writer.text(name, format!("{date}T00:00:00Z"))
        }
        Value::String(text) => writer.text(name, text),
        Value::Bool(_) | Value::Number(_) => writer.value(name, value),
        Value::Null => return Err(invalid(format!("The field {name} is null; remove it"))),
    };
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lifecycle_with_filter(filter: &str) -> Result<Document, DocumentError> {
        let text = format!(r#"{{"Rules":[{{"Status":"Enabled","Filter":{filter},"Expiration":{{"Days":1}}}}]}}"#);
        Kind::Lifecycle.parse(&BucketName::parse("photos").unwrap(), &text)
    }

    #[test]
    fn mistyped_filter_does_not_become_a_filter_that_matches_everything() {
        for (filter, expected) in [
            (r#"{"Prefix":[]}"#, "Prefix must not be a list"),
            (r#"{"Prefix":{}}"#, "Prefix is empty"),
            (r#"{"Tag":[]}"#, "Tag must not be a list"),
            (r#"{"And":{"Tags":[]}}"#, "Tags is empty"),
            (r#"{"And":{"Tags":{"Key":"a","Value":"b"}}}"#, "Tags must be a list"),
        ] {
            let message = lifecycle_with_filter(filter).unwrap_err().message;
            assert!(message.contains(expected), "{filter}: {message}");
        }
        assert!(lifecycle_with_filter("{}").is_ok());
    }

    #[test]
    fn value_is_stored_as_written_or_rejected() {
        for (filter, expected) in [
            (r#"{"Prefix":2024.10}"#, "Rules.Filter.Prefix is text"),
            (r#"{"Prefix":1e3}"#, "put it in quotes"),
            (r#"{"Prefix":123456789012345678901234567890}"#, "put it in quotes"),
            (r#"{"And":{"Tags":[{"Key":"v","Value":1.0}]}}"#, "Tags.Value is text"),
            (r#"{"ObjectSizeGreaterThan":1.000}"#, "expected an integer"),
            (r#"{"Prefix":"logs/","Prefix":""}"#, "\"Prefix\" occurs twice at line 1"),
            (r#"{"Prefix":"logs/"},"Filter":{}"#, "\"Filter\" occurs twice"),
        ] {
            let message = lifecycle_with_filter(filter).unwrap_err().message;
            assert!(message.contains(expected), "{filter}: {message}");
        }
        for (written, stored) in [("2024", "2024"), (r#""2024.10""#, "2024.10"), ("true", "true")] {
            let text = lifecycle_with_filter(&format!(r#"{{"Prefix":{written}}}"#)).unwrap().text;
            assert!(text.contains(&format!("<Prefix>{stored}</Prefix>")), "{text}");
        }
    }

    #[test]
    fn policy_has_fractions_only_in_numeric_conditions() {
        let parse = |condition: &str| {
            let statement = r#""Effect":"Deny","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::photos""#;
            let text = format!(r#"{{"Statement":[{{{statement},"Condition":{condition}}}]}}"#);
            Kind::Policy.parse(&BucketName::parse("photos").unwrap(), &text)
        };
        parse(r#"{"NumericLessThan":{"s3:TlsVersion":1.2}}"#).unwrap();
        let error = parse(r#"{"StringEquals":{"s3:prefix":["a",2024.10]}}"#).unwrap_err();
        assert!(error.message.contains(r#"write "2024.10""#), "{error}");
        let error = parse(r#"{"StringEquals":{"s3:prefix":["a",2024.1]}}"#).unwrap_err();
        assert!(error.message.contains("s3:prefix is text"), "{error}");
    }

    #[test]
    fn field_of_another_document_is_not_dropped() {
        let text = format!(r#"{{"IndexDocument":{{"Suffix":"a"}},"{MINIMUM_SIZE_FIELD}":"varies_by_storage_class"}}"#);
        let error = Kind::Website.parse(&BucketName::parse("photos").unwrap(), &text).unwrap_err();
        assert!(error.message.contains(MINIMUM_SIZE_FIELD), "{error}");
    }
}
