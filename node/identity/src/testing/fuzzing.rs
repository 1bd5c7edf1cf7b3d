//! The entry points of the fuzzer, and valid inputs for each.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use base64_simd::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use crate::jwt::{self, KeySet, Token};
use crate::trust::{Applicant, TrustPolicy};

/// Tokens from another implementation, one for each algorithm, with their keys.
const VECTORS: &str = include_str!("../jwt/vectors.json");

static PARSED_VECTORS: LazyLock<(KeySet, Vec<String>)> = LazyLock::new(|| {
    let (keys, tokens) = vectors();
    (KeySet::parse(&keys).expect("the vectors are valid"), tokens)
});

/// The key set of the test vectors, and their tokens.
pub(crate) fn vectors() -> (Value, Vec<String>) {
    let vectors: Value = serde_json::from_str(VECTORS).expect("the vectors are JSON");
    let tokens = serde_json::from_value(vectors["tokens"].clone()).expect("the tokens are strings");
    (json!({ "keys": vectors["keys"] }), tokens)
}

/// Valid inputs of [`token`].
pub fn token_samples() -> Vec<Vec<u8>> {
    let tokens = vectors().1;
    let decoded = tokens.iter().map(|token| {
        let parts = token.split('.').map(|part| URL_SAFE_NO_PAD.decode_to_vec(part).unwrap_or_default());
        parts.collect::<Vec<_>>().join(&b'\n')
    });
    decoded.chain(tokens.iter().map(|token| token.clone().into_bytes())).collect()
}

/// Checks any input as a token. Mutations rarely survive base64, so an input of three lines is also encoded as the
/// header, the claims and the signature. Panics if a token is accepted whose content the vectors' keys did not sign.
pub fn token(data: &[u8]) {
    let parts = data.splitn(3, |byte| *byte == b'\n');
    let encoded: Vec<String> = parts.map(|part| URL_SAFE_NO_PAD.encode_to_string(part)).collect();
    let (keys, signed_tokens) = &*PARSED_VECTORS;
    for text in [String::from_utf8_lossy(data).into_owned(), encoded.join(".")] {
        let Ok(token) = Token::parse(&text) else { continue };
        let _ = (token.issuer(), token.check_lifetime(1 << 40), jwt::subject(&token.claims));
        for name in token.claims.keys() {
            jwt::claim_values(&token.claims, name);
        }
        if token.check_signature(keys).is_ok() {
            let content = |token: &str| token.trim().rsplit_once('.').map(|(content, _)| content.to_owned());
            let is_signed = signed_tokens.iter().any(|signed| content(signed) == content(&text));
            assert!(is_signed, "a forged token was accepted");
        }
    }
}

/// Valid inputs of [`key_set`].
pub fn key_set_samples() -> Vec<Vec<u8>> {
    let keys = vectors().0["keys"].as_array().cloned().unwrap_or_default();
    (keys.iter().map(|key| json!({ "keys": [key] }).to_string().into_bytes())).collect()
}

/// Parses any input as a JWK set, and verifies tokens with it. Panics if the stored form of the set differs.
pub fn key_set(data: &[u8]) {
    let json = serde_json::from_slice(data).unwrap_or_default();
    let Ok(keys) = KeySet::parse(&json) else { return };
    let stored = serde_json::to_value(&keys).expect("all of its keys are strings");
    assert_eq!(KeySet::parse(&stored).as_ref(), Ok(&keys));
    assert_eq!(serde_json::from_value(stored).ok().as_ref(), Some(&keys));
    for text in &PARSED_VECTORS.1 {
        let _ = Token::parse(text).expect("the vectors are valid").check_signature(&keys);
    }
}

/// Valid inputs of [`trust_policy`].
pub fn trust_policy_samples() -> Vec<Vec<u8>> {
    let federated = json!({
        "Effect": "Allow",
        "Principal": { "Federated": "arn:aws:iam:::oidc-provider/gitlab.com" },
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": { "StringLike": { "gitlab.com:sub": ["project_path:acme/*"] }, "Null": { "gitlab.com:ref": true } },
    });
    let key = json!({
        "Sid": "Office",
        "Effect": "Deny",
        "Principal": { "AWS": ["arn:aws:iam:::user/anna", "*"] },
        "Action": ["sts:*"],
        "Condition": { "NotIpAddress": { "aws:SourceIp": "10.0.0.0/8" } },
    });
    let policy = |statement: Value| json!({ "Version": "2012-10-17", "Statement": [statement] });
    [federated, key].map(|statement| policy(statement).to_string().into_bytes()).into()
}

/// Parses any input as a trust policy. Panics if it admits a token of a public issuer that no policy can name.
pub fn trust_policy(data: &[u8]) {
    let Ok(policy) = TrustPolicy::parse(&String::from_utf8_lossy(data)) else {
        return;
    };
    let request = [("aws:SourceIp".to_owned(), "10.0.0.1".to_owned())];
    let id = "TK1";
    let trusted_keys = &BTreeMap::new();
    let _ = policy.evaluate(Applicant::Key { id, trusted_keys }, &request);
    let claims = json!({ "sub": "project_path:unrelated-3f9c2a7d/site:ref_type:branch:ref:main", "aud": "trellis" });
    let issuer = "gitlab.com";
    let claims = claims.as_object().expect("it is an object");
    assert!(policy.evaluate(Applicant::WebIdentity { issuer, claims }, &request).is_err());
}
