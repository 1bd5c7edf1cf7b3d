//! POST policies, with which the signer of a browser form restricts its use.
//!
//! Every form field, except the policy and its signature, must appear in a condition. The user of a form therefore
//! cannot request more than its signer intended.

use std::ops::RangeInclusive;

use serde_json::Value;

use crate::http::clock::{self, WallTime};
use crate::http::error::{Code, S3Error};
use crate::http::form::Fields;

/// Fields that need no condition.
const EXEMPT_FIELDS: [&str; 5] = ["awsaccesskeyid", "file", "policy", "signature", "x-amz-signature"];
/// Prefixes of other fields that need no condition. The signer cannot know a checksum, and it only adds verification.
const EXEMPT_PREFIXES: [&str; 2] = ["x-amz-checksum-", "x-ignore-"];

/// A parsed POST policy.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    expiration: WallTime,
    conditions: Vec<Condition>,
}

#[derive(Debug, PartialEq, Eq)]
struct Condition {
    predicate: Predicate,
    /// The condition as error messages show it.
    text: String,
}

/// The predicate of a condition. Field names are in lower case.
#[derive(Debug, PartialEq, Eq)]
enum Predicate {
    Equals {
        name: String,
        value: String,
    },
    StartsWith {
        name: String,
        prefix: String,
    },
    Length(RangeInclusive<u64>),
    /// A condition that no form can satisfy.
    Never,
}

fn invalid(text: impl std::fmt::Display) -> S3Error {
    S3Error::with(Code::InvalidPolicyDocument, format!("Invalid Policy: {text}"))
}

/// Converts the JSON dialect of POST policies to standard JSON. The AWS documentation defines the escapes `\$` and
/// `\v`, and its examples have a comma after the last condition.
fn standard_json(policy: &[u8]) -> Vec<u8> {
    let policy = policy.strip_prefix("\u{feff}".as_bytes()).unwrap_or(policy);
    let mut json = Vec::with_capacity(policy.len());
    let mut bytes = policy.iter();
    let mut in_string = false;
    while let Some(&byte) = bytes.next() {
        in_string ^= byte == b'"';
        match byte {
            b'\\' if in_string => match bytes.next() {
                Some(b'$') => json.push(b'$'),
                Some(b'v') => json.extend(br"\u000b"),
                escaped => json.extend([byte].iter().chain(escaped)),
            },
            b',' if !in_string && is_trailing_comma(&json, bytes.as_slice()) => {}
            _ => json.push(byte),
        }
    }
    json
}

fn is_trailing_comma(before: &[u8], after: &[u8]) -> bool {
    let follows_value = !matches!(before.trim_ascii_end().last(), Some(b'[' | b'{' | b',' | b':'));
    follows_value && matches!(after.trim_ascii_start().first(), Some(b']' | b'}'))
}

impl Policy {
    /// Parses the `policy` field, which is Base64-encoded JSON.
    pub(crate) fn parse(text: &str) -> Result<Policy, S3Error> {
        // MIME encoders break Base64 into lines.
        let json =
            base64_simd::forgiving_decode_to_vec(text.as_bytes()).map_err(|_| invalid("invalid Base64 encoding."))?;
        let Ok(Value::Object(members)) = serde_json::from_slice(&standard_json(&json)) else {
            return Err(invalid("Invalid JSON."));
        };
        if let Some(name) = members.keys().find(|name| !["expiration", "conditions"].contains(&name.as_str())) {
            return Err(invalid(format!("Unexpected: '{name}'")));
        }
        let expiration = members.get("expiration").ok_or_else(|| invalid("Policy missing expiration."))?;
        let conditions = members.get("conditions").ok_or_else(|| invalid("Policy missing conditions."))?;
        let conditions = conditions.as_array().ok_or_else(|| invalid("Invalid 'conditions' value: must be a List."))?;
        Ok(Policy {
            expiration: expiration
                .as_str()
                .and_then(parse_time)
                .ok_or_else(|| invalid(format!("Invalid 'expiration' value: {expiration}")))?,
            conditions: conditions.iter().map(Condition::parse).collect::<Result<_, _>>()?,
        })
    }

    /// Checks a form against the policy, and returns the allowed file sizes. `fields` must include the bucket.
    pub(crate) fn check(&self, fields: &Fields, now: WallTime) -> Result<RangeInclusive<u64>, S3Error> {
        let denied = |text: String| S3Error::with(Code::AccessDenied, format!("Invalid according to Policy: {text}"));
        if now > self.expiration {
            return Err(denied("Policy expired.".to_owned()));
        }
        if let Some(condition) = self.conditions.iter().find(|condition| !condition.predicate.holds(fields)) {
            return Err(denied(format!("Policy Condition failed: {}", condition.text)));
        }
        let is_exempt =
            |name: &str| EXEMPT_FIELDS.contains(&name) || EXEMPT_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        let is_named = |name: &str| self.conditions.iter().any(|condition| condition.predicate.name() == Some(name));
        if let Some(name) = fields.keys().find(|name| !is_exempt(name) && !is_named(name)) {
            return Err(denied(format!("Extra input fields: {name}")));
        }
        let lengths = self.conditions.iter().filter_map(|condition| condition.predicate.length());
        Ok(lengths
            .fold(0..=u64::MAX, |allowed, next| *allowed.start().max(next.start())..=*allowed.end().min(next.end())))
    }
}

/// Parses `YYYY-MM-DD'T'HH:MM:SS'Z'`, with an optional fraction of a second.
fn parse_time(text: &str) -> Option<WallTime> {
    let text = text.strip_suffix('Z')?;
    let (seconds, _) = text.split_once('.').unwrap_or((text, ""));
    let time = clock::parse_compact(&format!("{}Z", seconds.replace(['-', ':'], "")))?;
    (clock::iso(time).strip_suffix('Z') == Some(seconds)).then_some(time)
}

impl Condition {
    /// Parses `{"name": "value"}`, `["eq", "$name", "value"]`, `["starts-with", "$name", "prefix"]` or
    /// `["content-length-range", min, max]`.
    fn parse(value: &Value) -> Result<Condition, S3Error> {
        match value {
            Value::Object(members) => {
                let mut members = members.iter();
                let (Some((name, value)), None) = (members.next(), members.next()) else {
                    let text = "Invalid Simple-Condition: Simple-Conditions must have exactly one property specified.";
                    return Err(invalid(text));
                };
                let value =
                    value.as_str().ok_or_else(|| invalid("Invalid Simple-Condition: value must be a string."))?;
                Ok(Condition {
                    predicate: Predicate::Equals { name: name.to_lowercase(), value: value.to_owned() },
                    text: format_list(&["eq".into(), format!("${name}").into(), value.into()]),
                })
            }
            Value::Array(items) => Ok(Condition { predicate: Predicate::parse(items)?, text: format_list(items) }),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                Err(invalid("Invalid condition test: must be a List or Object."))
            }
        }
    }
}

fn format_list(items: &[Value]) -> String {
    let items: Vec<String> = items.iter().map(Value::to_string).collect();
    format!("[{}]", items.join(", "))
}

impl Predicate {
    fn parse(items: &[Value]) -> Result<Predicate, S3Error> {
        let Some(Value::String(operation)) = items.first() else {
            return Err(invalid("Invalid Condition: missing operation identifier."));
        };
        let operation = operation.to_lowercase();
        let [_, first, second] = items else {
            return Err(invalid(format!("Invalid {operation}: wrong number of arguments.")));
        };
        if operation == "content-length-range" {
            return Ok(match (parse_size(first)?, parse_size(second)?) {
                (Some(min), Some(max)) => Predicate::Length(min..=max),
                (_, _) => Predicate::Never,
            });
        }
        let (Some(name), Some(value)) = (first.as_str(), second.as_str()) else {
            return Err(invalid("Invalid JSON."));
        };
        let Some(name) = name.strip_prefix('$').map(str::to_lowercase) else {
            return Ok(Predicate::Never);
        };
        let value = value.to_owned();
        match operation.as_str() {
            "eq" => Ok(Predicate::Equals { name, value }),
            "starts-with" => Ok(Predicate::StartsWith { name, prefix: value }),
            _ => Err(invalid(format!("Invalid Condition: unknown operation '{operation}'."))),
        }
    }

    fn holds(&self, fields: &Fields) -> bool {
        match self {
            Predicate::Equals { name, value } => fields.get(name) == Some(value),
            // The content type can be a comma-separated list, in which every item must match.
            Predicate::StartsWith { name, prefix } if name == "content-type" => {
                fields.get(name).is_some_and(|types| types.split(',').all(|item| item.trim_start().starts_with(prefix)))
            }
            Predicate::StartsWith { name, prefix } => fields.get(name).is_some_and(|value| value.starts_with(prefix)),
            Predicate::Length(_) => true,
            Predicate::Never => false,
        }
    }

    fn name(&self) -> Option<&str> {
        match self {
            Predicate::Equals { name, .. } | Predicate::StartsWith { name, .. } => Some(name),
            Predicate::Length(_) | Predicate::Never => None,
        }
    }

    fn length(&self) -> Option<&RangeInclusive<u64>> {
        match self {
            Predicate::Length(range) => Some(range),
            Predicate::Equals { .. } | Predicate::StartsWith { .. } | Predicate::Never => None,
        }
    }
}

/// Parses a size from a JSON number or string; `None` for a string that is not a number.
fn parse_size(value: &Value) -> Result<Option<u64>, S3Error> {
    match (value.as_u64(), value.as_str()) {
        (Some(size), _) => Ok(Some(size)),
        (None, Some(text)) => Ok(text.parse().ok()),
        (None, None) => Err(invalid("Invalid JSON.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime::from_seconds(1_369_353_600);

    fn parse(json: &str) -> Result<Policy, S3Error> {
        Policy::parse(&base64_simd::STANDARD.encode_to_string(json))
    }

    fn check(conditions: &str, fields: &[(&str, &str)]) -> Result<RangeInclusive<u64>, (Code, String)> {
        let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let policy = parse(&format!("{{\"expiration\":\"2013-05-24T00:00:00.000Z\",\"conditions\":{conditions}}}"));
        let checked = policy.and_then(|policy| policy.check(&fields.collect(), NOW));
        checked.map_err(|error| (error.code, error.message.into_owned()))
    }

    #[test]
    fn every_field_needs_a_condition_that_holds() {
        let conditions = r#"[{"bUcket": "b"}, ["StArts-with", "$Key", "user/"], ["eq", "$acl", "private"],
                             ["content-length-range", 5, "10"], ["content-length-range", 1, 7]]"#;
        let form = [
            ("bucket", "b"),
            ("key", "user/a"),
            ("acl", "private"),
            ("policy", "x"),
            ("x-ignore-a", "b"),
            ("x-amz-checksum-sha1", "c"),
        ];
        assert_eq!(check(conditions, &form), Ok(5..=7));
        let denied = |fields: &[(&str, &str)], reason: &str| {
            let (code, message) = check(conditions, fields).unwrap_err();
            assert_eq!((code, message), (Code::AccessDenied, format!("Invalid according to Policy: {reason}")));
        };
        denied(&[&form[..], &[("expires", "")]].concat(), "Extra input fields: expires");
        denied(&form[..2], "Policy Condition failed: [\"eq\", \"$acl\", \"private\"]");
        denied(&form[1..], "Policy Condition failed: [\"eq\", \"$bUcket\", \"b\"]");
        let wrong_prefix = [form[0], ("key", "User/a"), form[2]];
        denied(&wrong_prefix, "Policy Condition failed: [\"StArts-with\", \"$Key\", \"user/\"]");
    }

    #[test]
    fn the_json_dialect_of_the_aws_documentation_is_accepted() {
        for (conditions, key) in [
            (r#"[{"key": "a\$b\v"}]"#, "a$b\u{b}"),
            (r#"[{"key": "\\$a\\"}]"#, r"\$a\"),
            (r#"[{"key": "\",]",}, ["eq", "$key", "\",]", ] , ],"#, "\",]"),
        ] {
            assert!(check(conditions, &[("key", key)]).is_ok(), "{conditions}");
            assert!(check(conditions, &[("key", "other")]).is_err(), "{conditions}");
        }
        for conditions in ["[,]", r#"[{"key": "a"},,]"#, r#"[{"key": "\a"}]"#] {
            assert_eq!(check(conditions, &[]).unwrap_err().0, Code::InvalidPolicyDocument, "{conditions}");
        }
        let json = "\u{feff}{\"expiration\": \"2013-05-24T00:00:00Z\", \"conditions\": []}";
        let mut lines = base64_simd::STANDARD.encode_to_string(json) + "\n";
        lines.insert_str(60, "\r\n");
        assert!(Policy::parse(&lines).is_ok());
    }

    #[test]
    fn every_item_of_a_content_type_list_must_match() {
        let conditions = r#"[["starts-with", "$Content-Type", "image/"]]"#;
        assert!(check(conditions, &[("content-type", "image/png, image/jpeg")]).is_ok());
        assert!(check(conditions, &[("content-type", "image/png,text/html")]).is_err());
        assert!(check(conditions, &[]).is_err());
    }

    #[test]
    fn unsatisfiable_policy_denies_and_malformed_policy_is_rejected() {
        for conditions in [r#"[["eq", "key", "a"]]"#, r#"[["content-length-range", "test", "10"]]"#] {
            assert_eq!(check(conditions, &[]).unwrap_err().0, Code::AccessDenied, "{conditions}");
        }
        for conditions in [
            "{}",
            "[{}]",
            "[1]",
            "[[]]",
            r#"[{"a": "b", "c": "d"}]"#,
            r#"[{"a": 1}]"#,
            r#"[["content-length-range", 0]]"#,
            r#"[["content-length-range", -1, 0]]"#,
            r#"[["like", "$key", "a"]]"#,
        ] {
            assert_eq!(check(conditions, &[]).unwrap_err().0, Code::InvalidPolicyDocument, "{conditions}");
        }
        for json in [
            "",
            "[]",
            r#"{"conditions": []}"#,
            r#"{"expiration": "2013-05-24T00:00:00Z"}"#,
            r#"{"expiration": "2013-05-24T00:00:00Z", "CONDITIONS": []}"#,
            r#"{"expiration": "2013-05-24 00:00:00+00:00", "conditions": []}"#,
            r#"{"expiration": "20130524T000000Z", "conditions": []}"#,
        ] {
            assert_eq!(parse(json).unwrap_err().code, Code::InvalidPolicyDocument, "{json}");
        }
    }

    #[test]
    fn policy_is_denied_after_its_expiration() {
        let policy = parse(r#"{"expiration": "2013-05-24T00:00:00Z", "conditions": []}"#).unwrap();
        assert!(policy.check(&Fields::new(), NOW).is_ok());
        let later = WallTime::from_seconds(NOW.seconds() + 1);
        assert!(policy.check(&Fields::new(), later).unwrap_err().message.ends_with("Policy expired."));
    }
}
