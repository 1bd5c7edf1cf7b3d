//! Tests of the verification of tokens. `vectors.json` was generated with the npm package `jose`, and for RS384
//! and RS512 with OpenSSL.

use base64_simd::URL_SAFE_NO_PAD;
use serde_json::json;

use super::*;
use crate::testing::Issuer;
use crate::testing::fuzzing::vectors;

const ISSUER: &str = "https://id.example.org";

fn check(token: &str, keys: &Value) -> Result<(), String> {
    let result = Token::parse(token).and_then(|token| token.check_signature(&KeySet::parse(keys).unwrap()));
    result.map_err(|error| error.to_string())
}

fn encode(json: &Value) -> String {
    URL_SAFE_NO_PAD.encode_to_string(json.to_string())
}

#[test]
fn tokens_of_another_implementation_verify_until_they_are_changed() {
    let (keys, tokens) = vectors();
    let algorithms: Vec<Algorithm> = tokens.iter().map(|token| Token::parse(token).unwrap().algorithm).collect();
    assert_eq!(algorithms, ALGORITHMS);
    for token in &tokens {
        assert_eq!(check(&format!("{token}\n"), &keys), Ok(()));
        let [header, claims, signature] = token.split('.').collect::<Vec<_>>()[..] else {
            panic!("a token has three parts");
        };
        let other_claims = encode(&json!({ "iss": ISSUER, "sub": "root" }));
        for changed in [
            format!("{header}.{other_claims}.{signature}"),
            format!("{header}.{claims}."),
            format!("{header}.{claims}.{}", &signature[4..]),
        ] {
            assert_eq!(check(&changed, &keys).unwrap_err(), "the signature of the token is invalid");
        }
    }
}

#[test]
fn unsigned_symmetric_and_critical_tokens_are_rejected() {
    let issuer = Issuer::new(ISSUER);
    for (header, reason) in [
        (json!({ "alg": "none" }), "not a JWT that is signed"),
        (json!({ "alg": "HS256", "kid": "key-1" }), "it uses HS256"),
        (json!({ "kid": "key-1" }), "not a JWT that is signed"),
        (json!({ "alg": "RS256", "kid": "key-1" }), "has no RS256 key"),
        (json!({ "alg": "ES384", "kid": "key-1" }), "has no ES384 key"),
        (json!({ "alg": "ES256", "kid": "key-2" }), "with the ID \"key-2\""),
        (json!({ "alg": "ES256", "crit": ["exp"] }), "crit"),
        (json!({ "alg": "ES256", "b64": false }), "signature"),
    ] {
        let problem = check(&issuer.sign_with_header(&header, &json!({})), &issuer.key_set()).unwrap_err();
        assert!(problem.contains(reason), "{header}: {problem}");
    }
    let without_id = issuer.sign_with_header(&json!({ "alg": "ES256" }), &json!({}));
    assert_eq!(check(&without_id, &issuer.key_set()), Ok(()));
    let oversized = issuer.sign(&json!({ "padding": "x".repeat(TOKEN_MAX_BYTES) }));
    assert!(check(&oversized, &issuer.key_set()).unwrap_err().contains("longer than"));
}

#[test]
fn key_in_the_header_is_ignored() {
    let provider = Issuer::new(ISSUER);
    let forger = Issuer::new(ISSUER);
    let header = json!({ "alg": "ES256", "kid": "key-1", "jwk": forger.key_set()["keys"][0] });
    let token = forger.sign_with_header(&header, &json!({}));
    assert!(check(&token, &provider.key_set()).unwrap_err().contains("signature"));
}

#[test]
fn lifetime_tolerates_one_minute_of_clock_skew() {
    let issuer = Issuer::new(ISSUER);
    let check = |claims: Value| Token::parse(&issuer.sign(&claims)).unwrap().check_lifetime(1_000_000);
    for claims in [json!({ "exp": 941 }), json!({ "exp": 2000.5, "nbf": 1060 })] {
        assert!(check(claims).is_ok());
    }
    for claims in [json!({ "exp": 940 }), json!({ "exp": -1e300 })] {
        assert!(matches!(check(claims), Err(IdentityError::ExpiredToken(_))));
    }
    for claims in [json!({}), json!({ "exp": "2000" }), json!({ "exp": 2000, "nbf": 1061 })] {
        assert!(matches!(check(claims), Err(IdentityError::InvalidToken(_))));
    }
}

#[test]
fn key_set_keeps_only_usable_signing_keys() {
    let rsa = vectors().0["keys"][0].clone();
    let parse = |changes: Value| {
        let mut key = rsa.clone();
        (key.as_object_mut().unwrap()).extend(changes.as_object().unwrap().clone());
        KeySet::parse(&json!({ "keys": [key, { "kty": "future" }, 7] }))
    };
    let modulus = URL_SAFE_NO_PAD.decode_to_vec(rsa["n"].as_str().unwrap()).unwrap();
    let with_modulus = |bytes: &[u8]| json!({ "n": URL_SAFE_NO_PAD.encode_to_string(bytes) });
    let padded = parse(with_modulus(&[&[0][..], &modulus[..]].concat())).unwrap();
    assert!(Token::parse(&vectors().1[0]).unwrap().check_signature(&padded).is_ok());
    for changes in [
        json!({ "use": "enc" }),
        json!({ "key_ops": ["encrypt"] }),
        json!({ "alg": "RSA-OAEP" }),
        json!({ "alg": "HS256" }),
        with_modulus(&modulus[..128]),
    ] {
        assert!(parse(changes).unwrap_err().contains("no signing key"));
    }
    assert!(parse(json!({ "d": "AQAB" })).unwrap_err().contains("private"));
    assert!(KeySet::parse(&json!({ "keys": vec![rsa.clone(); 33] })).unwrap_err().contains("limit"));
}

#[test]
fn nested_claims_and_member_names_are_values() {
    let claims = json!({ "a.b": "flat", "a": { "b": "nested", "c.d": { "e": ["x"] } }, "roles": { "staff": {}, "admin": false } });
    for (path, expected) in [("a.b", "flat"), ("a.c.d.e", "x"), ("roles", "staff"), ("a.b.c", ""), ("a.", "")] {
        assert_eq!(nested_values(claims.as_object().unwrap(), path).join(","), expected, "{path}");
    }
}
