//! Fuzzing entry points for session tokens and for requests to STS.

use serde_json::Value;
use trellis_identity::sts::SessionOptions;
use trellis_s3api::access::identity::IdentityPolicy;
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::front::query_protocol::parse_parameters;
use trellis_s3api::session::{Session, Source, temporary_key};
use trellis_store::access::keys::sessions::token::{SessionKeys, Token};

/// The format, the generation and the parent `K` of a token.
const HEADER: &[u8] = b"\x01\x00\x01K";

fn with_keys<T>(use_keys: impl FnOnce(SessionKeys<'_>) -> T) -> T {
    use_keys(SessionKeys {
        cluster_key: &[7; 32],
        parent_secret: &Secret("secret".to_owned()),
        key: &temporary_key([1; 16]),
    })
}

/// A valid token for each kind of session.
pub fn sample_tokens() -> Vec<Vec<u8>> {
    let text = str::to_owned;
    let calling_key = Source::CallingKey { key: AccessKey(text("caller")), fingerprint: [2; 16] };
    let provider = Source::Provider { name: text("ci"), id: text("id"), subject: text("alice") };
    let seal = |source| {
        let mut session = Session::new(AccessKey(text("K")), text("name"), source);
        session.policy = Some(text("{}"));
        session.claims.insert(text("sub"), vec![text("alice")]);
        with_keys(|keys| keys.seal(0, &session)).into_bytes()
    };
    [Source::Parent, calling_key, provider].map(seal).into()
}

/// Reads the input as a token, which must be rejected unless it is a sample, and as the content of an authentic token.
pub fn session_tokens(data: &[u8]) {
    let open = |text: &str| Token::parse(text).and_then(|token| with_keys(|keys| keys.open(token)));
    if open(&String::from_utf8_lossy(data)).is_ok() {
        let is_sample = sample_tokens().iter().any(|sample| sample == data);
        assert!(is_sample, "an altered token was accepted");
    }
    if let Ok(session) = open(&with_keys(|keys| keys.seal_bytes(HEADER, data.to_vec()))) {
        assert_eq!(open(&with_keys(|keys| keys.seal(0, &session))), Ok(session));
    }
}

/// Parses a request to STS. The input is its query, a newline and its body.
pub fn sts_requests(data: &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == b'\n');
    let query = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let Some(parameters) = parse_parameters(&query, parts.next().unwrap_or_default()) else {
        return;
    };
    let _ = parameters.members("ClientIDList");
    let Ok(options) = SessionOptions::parse(&parameters) else {
        return;
    };
    let has_policy = parameters.names().any(|name| name == "Policy");
    assert_eq!(options.policy.is_some(), has_policy, "a policy must not be dropped");
    let (Some(compact), Some(original)) = (options.policy, parameters.get("Policy")) else {
        return;
    };
    assert!(IdentityPolicy::parse(&compact).is_ok(), "the policy in a token must load");
    if let Ok(document) = serde_json::from_str::<Value>(original) {
        assert_eq!(serde_json::from_str(&compact).ok(), Some(document));
    }
}
