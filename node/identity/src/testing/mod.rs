//! Support for the tests of other crates: an issuer of tokens, a simulated provider, and the entry points of the fuzzer.

pub mod fuzzing;

use std::sync::Arc;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64_simd::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::AUTHORIZATION;
use hyper::{Request, StatusCode};
use serde_json::{Value, json};
use trellis_env::Boxed;
use trellis_locks::{Mutex, MutexGuard};

use crate::{Connector, Fetched, ProviderSettings, Transport};

/// The names of all supported IAM actions.
pub fn iam_actions() -> impl Iterator<Item = &'static str> {
    crate::iam::actions::ACTIONS.iter().map(|action| action.name)
}

/// Signs tokens with ES256.
pub struct Issuer {
    url: String,
    generation: u32,
    key: EcdsaKeyPair,
}

impl Issuer {
    /// An issuer with a random key.
    pub fn new(url: &str) -> Issuer {
        Issuer { url: url.to_owned(), generation: 1, key: new_key() }
    }

    /// Replaces the key with one that has another ID.
    pub fn rotate(&mut self) {
        (self.generation, self.key) = (self.generation + 1, new_key());
    }

    /// The public key as a JWK set.
    pub fn key_set(&self) -> Value {
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let x = URL_SAFE_NO_PAD.encode_to_string(x);
        let y = URL_SAFE_NO_PAD.encode_to_string(y);
        json!({ "keys": [{ "kty": "EC", "crv": "P-256", "kid": self.key_id(), "x": x, "y": y }] })
    }

    /// A token with these claims. `iss` is added if it is missing.
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_with_header(&json!({ "alg": "ES256", "kid": self.key_id() }), claims)
    }

    /// Like [`Issuer::sign`], with any header.
    pub fn sign_with_header(&self, header: &Value, claims: &Value) -> String {
        let mut claims = claims.clone();
        if claims.get("iss").is_none() {
            claims["iss"] = self.url.as_str().into();
        }
        let message = unsigned_token(header.to_string().as_bytes(), claims.to_string().as_bytes());
        let signature = self.key.sign(&SystemRandom::new(), message.as_bytes());
        let signature = URL_SAFE_NO_PAD.encode_to_string(signature.expect("the system has randomness").as_ref());
        format!("{message}.{signature}")
    }

    fn key_id(&self) -> String {
        format!("key-{}", self.generation)
    }
}

fn new_key() -> EcdsaKeyPair {
    let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
    let random = SystemRandom::new();
    let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("the system has randomness");
    EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref()).expect("a generated key is valid")
}

fn unsigned_token(header: &[u8], claims: &[u8]) -> String {
    [header, claims].map(|part| URL_SAFE_NO_PAD.encode_to_string(part)).join(".")
}

/// A provider that needs no sockets. Clones share their state.
#[derive(Clone)]
pub struct SimulatedProvider(Arc<Mutex<SimulatedState>>);

/// What a [`SimulatedProvider`] publishes, and what it has received.
pub struct SimulatedState {
    /// Signs its tokens.
    pub issuer: Issuer,
    /// Its discovery document. Every other URL returns the keys.
    pub discovery: Value,
    /// Whether requests wait forever.
    pub is_down: bool,
    /// The URL and the header `Authorization` of each request so far.
    pub requests: Vec<(String, Option<String>)>,
}

impl SimulatedProvider {
    /// A provider with this issuer.
    pub fn new(url: &str) -> SimulatedProvider {
        SimulatedProvider(Arc::new(Mutex::new(SimulatedState {
            issuer: Issuer::new(url),
            discovery: json!({ "issuer": url, "jwks_uri": format!("{url}/keys") }),
            is_down: false,
            requests: Vec::new(),
        })))
    }

    /// Locks its state.
    pub fn state(&self) -> MutexGuard<'_, SimulatedState> {
        self.0.lock()
    }

    /// A connector that sends all requests to this provider.
    pub fn connector(&self) -> Connector {
        let transport: Arc<dyn Transport> = Arc::new(self.clone());
        Arc::new(move |_: &ProviderSettings| transport.clone())
    }
}

impl Transport for SimulatedProvider {
    fn send(&self, request: Request<Full<Bytes>>) -> Boxed<'_, Result<Fetched, String>> {
        let mut state = self.state();
        let url = request.uri().to_string();
        let document = if url.ends_with("/.well-known/openid-configuration") {
            state.discovery.clone()
        } else {
            state.issuer.key_set()
        };
        let authorization = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        state.requests.push((url, authorization.map(str::to_owned)));
        let status = StatusCode::OK;
        let body = document.to_string().into();
        if state.is_down {
            Box::pin(std::future::pending())
        } else {
            Box::pin(std::future::ready(Ok(Fetched { status, body })))
        }
    }
}
