//! The format of session tokens.

use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::session::{Rejection, Session, Source, TOKEN_MAX_BYTES, temporary_key};
use trellis_store::access::keys::sessions::token::{SessionKeys, Token, fingerprint};

/// The token of [`session`] in format 1, and the secret of its key. Every later version must accept them.
const FORMAT_1: [&str; 2] = [
    "AQMDVFIxhtot1nZAeXDcmXAe6UWdIdOEcg4sn7mLwKzIP9XPWz2ttgiNSP7hpFwEZk6-XabuPb-yOgTgrKtXlDy3",
    "9be2958a6333db28910834da359f0834c8534f2a",
];

/// The cluster's key, the parent's secret and the random part of the temporary key.
type Inputs = (u8, &'static str, u8);
const INPUTS: Inputs = (7, "secret", 1);

fn with_keys<T>((cluster, secret, random): Inputs, use_keys: impl FnOnce(SessionKeys<'_>) -> T) -> T {
    use_keys(SessionKeys {
        cluster_key: &[cluster; 32],
        parent_secret: &Secret(secret.to_owned()),
        key: &temporary_key([random; 16]),
    })
}

fn open(inputs: Inputs, text: &str) -> Result<Session, Rejection> {
    with_keys(inputs, |keys| keys.open(Token::parse(text)?))
}

fn session() -> Session {
    let text = str::to_owned;
    let source = Source::Provider { name: text("ci"), id: text("id"), subject: text("alice") };
    let mut session = Session::new(AccessKey(text("TR1")), text("job"), source);
    (session.policy, session.groups) = (Some(text("{}")), vec![text("staff")]);
    session.claims.insert(text("sub"), vec![text("alice")]);
    (session.issued_ms, session.expires_ms) = (1000, 5000);
    session.key = temporary_key([1; 16]);
    session.parent_fingerprint = fingerprint(&Secret(text("secret")));
    session
}

#[test]
fn token_of_the_first_format_is_accepted() {
    let (token, secret) = with_keys(INPUTS, |keys| (keys.seal(3, &session()), keys.secret().0));
    assert_eq!([token, secret], FORMAT_1);
    assert_eq!(open(INPUTS, FORMAT_1[0]), Ok(session()));
    assert_eq!(Token::parse(FORMAT_1[0]).unwrap().generation, 3);
}

#[test]
fn token_and_secret_depend_on_the_cluster_the_parent_and_the_temporary_key() {
    for inputs in [(8, "secret", 1), (7, "other", 1), (7, "secret", 2)] {
        assert_eq!(open(inputs, FORMAT_1[0]), Err(Rejection::NotAuthentic));
        assert_ne!(with_keys(inputs, |keys| keys.secret().0), FORMAT_1[1]);
    }
}

#[test]
fn invalid_text_is_rejected_with_its_reason() {
    for (text, rejection) in [
        ("", Rejection::Malformed),
        ("not a token", Rejection::Malformed),
        (&FORMAT_1[0][..12], Rejection::Malformed),
        ("AgAA", Rejection::UnknownFormat),
        (&"A".repeat(TOKEN_MAX_BYTES + 1), Rejection::Oversized),
    ] {
        assert_eq!(open(INPUTS, text), Err(rejection), "{text}");
    }
}

#[test]
fn typical_policy_adds_little_to_a_token() {
    let mut session = session();
    let actions = r#"["s3:GetObject","s3:PutObject","s3:DeleteObject"]"#;
    session.policy = Some(format!(
        r#"{{"Version":"2012-10-17","Statement":[{{"Effect":"Allow","Action":{actions},"Resource":"arn:aws:s3:::lake/ä/*"}}]}}"#
    ));
    let token = with_keys(INPUTS, |keys| keys.seal(3, &session));
    assert!(token.len() < FORMAT_1[0].len() + 40, "{token}");
    assert_eq!(open(INPUTS, &token), Ok(session));
}

proptest! {
    #[test]
    fn altered_or_truncated_token_is_rejected(index in 0..FORMAT_1[0].len(), character in "[A-Za-z0-9_=-]") {
        let mut altered = FORMAT_1[0].to_owned();
        altered.replace_range(index..=index, &character);
        prop_assert_eq!(open(INPUTS, &altered).is_ok(), altered == FORMAT_1[0]);
        prop_assert!(open(INPUTS, &FORMAT_1[0][..index]).is_err());
    }

    #[test]
    fn any_session_survives_a_round_trip(name: String, policy: Option<String>, fingerprint in any::<[u8; 16]>()) {
        let mut session = session();
        session.source = Source::CallingKey { key: AccessKey(name.clone()), fingerprint };
        (session.name, session.policy) = (name, policy);
        let token = with_keys(INPUTS, |keys| keys.seal(u32::MAX, &session));
        prop_assert_eq!(open(INPUTS, &token), Ok(session));
    }
}
