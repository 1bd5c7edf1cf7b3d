//! The public keys with which a provider signs its tokens: a JWK set (RFC 7517).

use std::ops::RangeInclusive;

use base64_simd::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A token without a key ID is tried with every key, so this limits the work for one request.
const KEYS_MAX: usize = 32;
const KEY_ID_MAX_BYTES: usize = 256;
/// 2,048 to 8,192 bits.
const RSA_MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;
const RSA_EXPONENT_BYTES: RangeInclusive<usize> = 1..=5;

/// The keys of a set that can verify a supported algorithm. It serialises as a JWK set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeySet {
    keys: Vec<PublicKey>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PublicKey {
    kid: Option<String>,
    alg: Option<Algorithm>,
    #[serde(flatten)]
    material: Material,
}

/// The numbers of a key, in base64url.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kty")]
enum Material {
    #[serde(rename = "RSA")]
    Rsa { n: String, e: String },
    #[serde(rename = "EC")]
    Ecdsa { crv: String, x: String, y: String },
    #[serde(rename = "OKP")]
    Edwards { crv: String, x: String },
}

impl KeySet {
    /// Parses a JWK set. Keys for encryption and for other algorithms are skipped, because providers publish them in
    /// the same set.
    pub(crate) fn parse(set: &Value) -> Result<KeySet, String> {
        let members = set["keys"].as_array();
        let members = members.ok_or("it is not a JWK set, which is a JSON object with the array \"keys\"")?;
        if members.iter().any(|key| key.get("d").or(key.get("k")).is_some()) {
            return Err("it contains a private or symmetric key; use only the public keys".to_owned());
        }
        let keys: Vec<PublicKey> = members.iter().filter_map(PublicKey::parse).collect();
        match keys.len() {
            0 => Err(format!(
                "it has no signing key for one of {:?}; RSA keys need 2,048 bits or more",
                super::ALGORITHMS
            )),
            1..=KEYS_MAX => Ok(KeySet { keys }),
            count => Err(format!("it has {count} signing keys, but the limit is {KEYS_MAX}")),
        }
    }

    /// The IDs of the keys. A key without an ID has an empty one.
    pub(crate) fn ids(&self) -> Vec<String> {
        let ids = self.keys.iter().map(|key| key.kid.clone());
        ids.map(Option::unwrap_or_default).collect()
    }

    /// The keys that may have signed a token with this header.
    pub(super) fn candidates(&self, algorithm: Algorithm, id: Option<&str>) -> Vec<DecodingKey> {
        let has_id = |key: &&PublicKey| key.kid.as_deref().zip(id).is_none_or(|(own, id)| own == id);
        let keys = self.keys.iter().filter(has_id);
        keys.filter_map(|key| key.for_algorithm(algorithm)).collect()
    }
}

impl PublicKey {
    fn parse(json: &Value) -> Option<PublicKey> {
        let is_for_signatures = json.get("use").is_none_or(|usage| usage == "sig")
            && (json["key_ops"].as_array()).is_none_or(|operations| operations.iter().any(|name| name == "verify"));
        let key = PublicKey::deserialize(json).ok()?;
        let is_usable = is_for_signatures
            && key.kid.as_ref().is_none_or(|id| id.len() <= KEY_ID_MAX_BYTES)
            && (super::ALGORITHMS.into_iter()).any(|algorithm| key.for_algorithm(algorithm).is_some());
        is_usable.then_some(key)
    }

    /// `None` unless the key has the type and the size that the algorithm requires.
    fn for_algorithm(&self, algorithm: Algorithm) -> Option<DecodingKey> {
        if self.alg.is_some_and(|own| own != algorithm) {
            return None;
        }
        let coordinate = |text: &str, bytes: usize| decode(text).filter(|number| number.len() == bytes);
        let point = |x: &str, y: &str, bytes: usize| {
            // The prefix marks an uncompressed point.
            let point = [vec![4], coordinate(x, bytes)?, coordinate(y, bytes)?].concat();
            Some(DecodingKey::from_ec_der(&point))
        };
        match (algorithm, &self.material) {
            (Algorithm::RS256 | Algorithm::RS384 | Algorithm::RS512 | Algorithm::PS256, Material::Rsa { n, e }) => {
                let modulus = integer(n, RSA_MODULUS_BYTES)?;
                let exponent = integer(e, RSA_EXPONENT_BYTES)?;
                Some(DecodingKey::from_rsa_raw_components(&modulus, &exponent))
            }
            (Algorithm::ES256, Material::Ecdsa { crv, x, y }) if crv == "P-256" => point(x, y, 32),
            (Algorithm::ES384, Material::Ecdsa { crv, x, y }) if crv == "P-384" => point(x, y, 48),
            (Algorithm::EdDSA, Material::Edwards { crv, x }) if crv == "Ed25519" => {
                Some(DecodingKey::from_ed_der(&coordinate(x, 32)?))
            }
            (_, _) => None,
        }
    }
}

/// Decodes base64url. Some providers add padding.
fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode_to_vec(text.trim_end_matches('=')).ok()
}

/// Decodes a big-endian integer. Some providers start it with a zero byte, which `aws-lc-rs` rejects.
fn integer(text: &str, size: RangeInclusive<usize>) -> Option<Vec<u8>> {
    let bytes: Vec<u8> = decode(text)?.into_iter().skip_while(|byte| *byte == 0).collect();
    size.contains(&bytes.len()).then_some(bytes)
}
