//! The parameters that all requests for a session share.

use trellis_s3api::access::identity::IdentityPolicy;
use trellis_s3api::front::query_protocol::{Parameters, QueryError};
use trellis_s3api::session::{DURATION_DEFAULT_S, DURATION_MAX_S, DURATION_MIN_S};

/// The maximum length of a session policy, as on AWS.
const POLICY_MAX_CHARACTERS: usize = 2048;
/// Parameters that would restrict or protect a session, so that it is not safe to ignore them, with their alternatives.
const UNSUPPORTED: [(&str, &str); 6] = [
    ("PolicyArns", "send the session policy in the parameter Policy"),
    ("Tags", "restrict the session with the parameter Policy"),
    ("TransitiveTagKeys", "restrict the session with the parameter Policy"),
    ("ProvidedContexts", "restrict the session with the parameter Policy"),
    ("SerialNumber", "MFA is available only through an identity provider"),
    ("TokenCode", "MFA is available only through an identity provider"),
];

/// The validated parameters of a request for a session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionOptions {
    /// `RoleArn`.
    pub role_arn: Option<String>,
    /// `RoleSessionName`.
    pub name: Option<String>,
    /// `DurationSeconds`.
    pub duration_s: Option<u64>,
    /// `Policy`, without insignificant white space, which would lengthen every request of the session.
    pub policy: Option<String>,
}

impl SessionOptions {
    /// Validates the parameters.
    pub fn parse(parameters: &Parameters) -> Result<Self, QueryError> {
        // SDKs send an empty list as its name without a value.
        for name in parameters.names().filter(|name| parameters.get(name).is_some()) {
            let list = name.split('.').next();
            if let Some((name, advice)) = UNSUPPORTED.iter().find(|(unsupported, _)| Some(*unsupported) == list) {
                let message = format!("The parameter {name} is not supported; {advice}.");
                return Err(QueryError::validation(message));
            }
        }
        // An empty policy is an error, because a session without a policy would have all permissions of its parent.
        let has_policy = parameters.names().any(|name| name == "Policy");
        let policy = has_policy.then(|| parse_policy(parameters.get("Policy").unwrap_or_default()));
        Ok(SessionOptions {
            role_arn: parameters.get("RoleArn").map(str::to_owned),
            name: parameters.get("RoleSessionName").map(parse_name).transpose()?,
            duration_s: parameters.get("DurationSeconds").map(parse_duration).transpose()?,
            policy: policy.transpose()?,
        })
    }

    /// The duration of the session, if it does not exceed the maximum of the role.
    pub fn duration_within(&self, max_s: u64) -> Result<u64, QueryError> {
        match self.duration_s {
            None => Ok(DURATION_DEFAULT_S.min(max_s)),
            Some(duration_s) if duration_s <= max_s => Ok(duration_s),
            Some(_) => Err(QueryError::validation(format!(
                "The requested DurationSeconds exceeds the MaxSessionDuration set for this role, which is {max_s}."
            ))),
        }
    }
}

fn parse_name(name: &str) -> Result<String, QueryError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
    if (2..=64).contains(&name.len()) && name.bytes().all(is_allowed) {
        Ok(name.to_owned())
    } else {
        Err(QueryError::validation(
            "RoleSessionName must consist of 2 to 64 letters, digits and the characters _+=,.@-",
        ))
    }
}

fn parse_duration(text: &str) -> Result<u64, QueryError> {
    let duration_s = text.parse().ok();
    let duration_s = duration_s.filter(|seconds| (DURATION_MIN_S..=DURATION_MAX_S).contains(seconds));
    duration_s.ok_or_else(|| {
        let message = format!("DurationSeconds must be a number from {DURATION_MIN_S} to {DURATION_MAX_S}.");
        QueryError::validation(message)
    })
}

fn parse_policy(text: &str) -> Result<String, QueryError> {
    if text.chars().nth(POLICY_MAX_CHARACTERS).is_some() {
        let message = format!("The session policy is longer than {POLICY_MAX_CHARACTERS} characters.");
        return Err(QueryError::new(400, "PackedPolicyTooLarge", message));
    }
    match IdentityPolicy::parse(text) {
        Ok(_) => Ok(without_white_space(text)),
        Err(error) => Err(QueryError::new(400, "MalformedPolicyDocument", error.to_string())),
    }
}

/// Removes the white space outside the strings of valid JSON.
fn without_white_space(json: &str) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let is_significant = |character: &char| {
        is_in_string ^= *character == '"' && !is_escaped;
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(is_significant).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str, value: &str) -> Result<SessionOptions, &'static str> {
        let parameters = Parameters::from_iter([(name.to_owned(), value.to_owned())]);
        SessionOptions::parse(&parameters).map_err(|error| error.code)
    }

    #[test]
    fn invalid_and_unsupported_parameters_get_the_errors_of_aws() {
        for (name, value, code) in [
            ("DurationSeconds", "899", "ValidationError"),
            ("DurationSeconds", "43201", "ValidationError"),
            ("DurationSeconds", "-1", "ValidationError"),
            ("RoleSessionName", "a", "ValidationError"),
            ("RoleSessionName", "a/b", "ValidationError"),
            ("PolicyArns.member.1.arn", "arn", "ValidationError"),
            ("Tags.member.1.Key", "team", "ValidationError"),
            ("TokenCode", "123456", "ValidationError"),
            ("Policy", "", "MalformedPolicyDocument"),
            ("Policy", "{}", "MalformedPolicyDocument"),
            ("Policy", &" ".repeat(2049), "PackedPolicyTooLarge"),
        ] {
            assert_eq!(parse(name, value), Err(code), "{name}={value}");
        }
        assert_eq!(parse("Tags", ""), Ok(SessionOptions::default()));
    }

    #[test]
    fn duration_is_limited_by_the_role() {
        let options = parse("DurationSeconds", "7200").unwrap();
        assert_eq!(options.duration_within(7200), Ok(7200));
        assert!(options.duration_within(7199).is_err());
        assert_eq!(SessionOptions::default().duration_within(900), Ok(900));
    }

    #[test]
    fn white_space_is_kept_only_in_strings() {
        let json = "{ \"a b\" :\n[ \"c \\\" d\" , \"e\\\\\" , \" \" ] }";
        assert_eq!(without_white_space(json), r#"{"a b":["c \" d","e\\"," "]}"#);
    }
}
