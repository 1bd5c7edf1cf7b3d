//! Web identity tokens: signed JSON Web Tokens (RFC 7519).
//!
//! The key that verifies a token always comes from the provider's set. The headers `jwk`, `jku`, `x5u` and `x5c`, with
//! which a token could supply its own key, are ignored.

mod keys;
#[cfg(test)]
mod tests;

use jsonwebtoken::dangerous::insecure_decode;
use jsonwebtoken::{Algorithm, Validation};
use serde_json::{Map, Value};

use crate::IdentityError;
pub(crate) use keys::KeySet;

/// The claims of a token, by name.
pub type Claims = Map<String, Value>;

pub(crate) const EMAIL: &str = "email";
pub(crate) const EMAIL_VERIFIED: &str = "email_verified";
/// The reason why a claim `email` is ignored.
pub(crate) const UNVERIFIED_EMAIL: &str = "the provider has not verified the email address (\"email_verified\")";

/// As on AWS.
const TOKEN_MAX_BYTES: usize = 20_000;
/// As in OpenID Connect.
const SUBJECT_MAX_BYTES: usize = 255;
/// The tolerated difference between the clocks of the node and the provider.
const CLOCK_SKEW_S: f64 = 60.0;
/// The limit for a value of a token in a message.
const QUOTED_MAX_CHARS: usize = 200;
const ALGORITHMS: [Algorithm; 7] = [
    Algorithm::RS256,
    Algorithm::PS256,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
    Algorithm::RS384,
    Algorithm::RS512,
];

/// A well-formed token. Anyone may have written its claims until [`Token::check_signature`] has succeeded.
pub(crate) struct Token<'t> {
    text: &'t str,
    algorithm: Algorithm,
    key_id: Option<String>,
    pub(crate) claims: Claims,
}

impl<'t> Token<'t> {
    /// Parses a token. Surrounding whitespace is ignored, because SDKs send the content of a file as it is.
    pub(crate) fn parse(text: &'t str) -> Result<Token<'t>, IdentityError> {
        let text = text.trim();
        if text.len() > TOKEN_MAX_BYTES {
            return Err(invalid(format!("the token is longer than {TOKEN_MAX_BYTES} bytes")));
        }
        Token::parse_fetched(text)
    }

    /// Parses a token that the node has fetched from a provider. It can contain an avatar, so only the size of the
    /// response is limited.
    pub(crate) fn parse_fetched(text: &'t str) -> Result<Token<'t>, IdentityError> {
        let unsupported =
            |cause: &str| invalid(format!("the token is not a JWT that is signed with one of {ALGORITHMS:?}: {cause}"));
        // The errors of the library can quote the token.
        let decoded = insecure_decode::<Claims>(text).map_err(|_| match text.split('.').count() {
            5 => unsupported("it is encrypted; turn off the encryption of tokens at the provider"),
            _ => unsupported("it is malformed, or its algorithm is unknown"),
        })?;
        let algorithm = decoded.header.alg;
        if !ALGORITHMS.contains(&algorithm) {
            return Err(unsupported(&format!("it uses {algorithm:?}; select another signing key at the provider")));
        }
        if decoded.header.crit.is_some() {
            return Err(invalid("the token has the header \"crit\", which is not supported"));
        }
        Ok(Token { text, algorithm, key_id: decoded.header.kid, claims: decoded.claims })
    }

    pub(crate) fn issuer(&self) -> Result<&str, IdentityError> {
        let issuer = self.claims.get("iss").and_then(Value::as_str);
        issuer.ok_or_else(|| invalid("the token has no issuer (\"iss\")"))
    }

    pub(crate) fn check_issuer(&self, expected: &str) -> Result<(), IdentityError> {
        match self.issuer()? {
            issuer if issuer == expected => Ok(()),
            issuer => Err(invalid(format!(
                "the issuer of the token is {}, but that of the provider is {}",
                quoted(issuer),
                quoted(expected)
            ))),
        }
    }

    pub(crate) fn check_signature(&self, keys: &KeySet) -> Result<(), IdentityError> {
        let candidates = keys.candidates(self.algorithm, self.key_id.as_deref());
        if candidates.is_empty() {
            let id = self.key_id.as_deref().map(|id| format!(" with the ID {}", quoted(id)));
            return Err(invalid(format!("the provider has no {:?} key{}", self.algorithm, id.unwrap_or_default())));
        }
        // The library would read the system clock instead of the node's, so the claims are checked separately.
        let mut validation = Validation::new(self.algorithm);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        let is_valid = |key| jsonwebtoken::decode::<Claims>(self.text, key, &validation).is_ok();
        if candidates.iter().any(is_valid) { Ok(()) } else { Err(invalid("the signature of the token is invalid")) }
    }

    pub(crate) fn check_lifetime(&self, now_ms: u64) -> Result<(), IdentityError> {
        let now_s = now_ms as f64 / 1000.0;
        let time = |name: &str| {
            let seconds = self.claims.get(name).map(|value| {
                let error = || invalid(format!("the claim \"{name}\" of the token is not a number"));
                value.as_f64().ok_or_else(error)
            });
            seconds.transpose()
        };
        let expiry_s = time("exp")?.ok_or_else(|| invalid("the token has no expiry (\"exp\")"))?;
        if now_s >= expiry_s + CLOCK_SKEW_S {
            let message = format!("the token expired {:.0} s ago", (now_s - expiry_s).min(now_s));
            return Err(IdentityError::ExpiredToken(message));
        }
        match time("nbf")? {
            Some(start_s) if start_s > now_s + CLOCK_SKEW_S => {
                Err(invalid("the token is not valid yet (\"nbf\"); compare the clocks of the node and the provider"))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// The subject of a token.
pub(crate) fn subject(claims: &Claims) -> Result<&str, IdentityError> {
    let is_valid = |text: &&str| (1..=SUBJECT_MAX_BYTES).contains(&text.len()) && !text.contains(char::is_control);
    let subject = claims.get("sub").and_then(Value::as_str).filter(is_valid);
    subject.ok_or_else(|| {
        invalid(format!(
            "the token has no subject (\"sub\") of 1 to {SUBJECT_MAX_BYTES} bytes without control characters"
        ))
    })
}

/// The values of a claim as text. A list has one for each item, and objects have none.
pub(crate) fn claim_values(claims: &Claims, name: &str) -> Vec<String> {
    texts(claims.get(name))
}

/// The claim with this name, or else the nested one at a path such as `realm_access.roles`. Names can contain dots.
pub(crate) fn find_claim<'c>(claims: &'c Claims, path: &str) -> Option<&'c Value> {
    let below = |(dot, _): (usize, &str)| find_claim(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(below))
}

/// Like [`claim_values`], for a claim that can be nested. The values of an object are the names of its members, other
/// than those that are `false` or `null`.
pub(crate) fn nested_values(claims: &Claims, path: &str) -> Vec<String> {
    match find_claim(claims, path) {
        Some(Value::Object(members)) => {
            let present = members.iter().filter(|(_, value)| !matches!(value, Value::Null | Value::Bool(false)));
            present.map(|(name, _)| name.clone()).collect()
        }
        claim => texts(claim),
    }
}

/// Whether `name` is the claim `email`, and the user may have entered the address of someone else.
pub(crate) fn is_unverified(claims: &Claims, name: &str) -> bool {
    name == EMAIL && claims.contains_key(EMAIL) && claim_values(claims, EMAIL_VERIFIED) != ["true"]
}

fn texts(claim: Option<&Value>) -> Vec<String> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    match claim {
        Some(Value::Array(items)) => items.iter().filter_map(text).collect(),
        value => value.and_then(text).into_iter().collect(),
    }
}

/// Quotes a value that an anonymous caller has chosen, so that it can neither flood nor forge a log line.
pub(crate) fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTED_MAX_CHARS).collect::<String>())
}

pub(crate) fn invalid(message: impl Into<String>) -> IdentityError {
    IdentityError::InvalidToken(message.into())
}
