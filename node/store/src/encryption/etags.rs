//! Encrypts ETags under the current generation of the cluster secret, and decrypts those of any generation.
//!
//! Generation 0 uses the stored form of an [`EtagKey`](trellis_s3api::encryption::EtagKey), `~DIGEST`. A later one
//! prefixes its number, as in `~2~DIGEST`.

use std::sync::Arc;

use trellis_s3api::object::Etag;

use crate::access::keys::wrapping::{DerivedKeys, SecretWrapping, newest};

const MARK: char = '~';

/// The ETag keys of all generations.
pub(crate) struct EtagKeys(pub Arc<SecretWrapping>);

impl EtagKeys {
    /// The generation that encrypts new ETags.
    pub(crate) fn generation(&self) -> u32 {
        self.0.keychain().generation()
    }

    /// The encrypted form of an ETag, or `None` if no object can have this ETag.
    pub(crate) fn encrypt(&self, etag: &Etag) -> Option<String> {
        let generations = self.0.generations();
        encrypt(generations.len() - 1, newest(&generations), etag)
    }

    /// The ETag that clients see, from its stored form, which may be encrypted or not.
    pub(crate) fn decrypt(&self, stored: &str) -> Etag {
        let Some(marked) = stored.strip_prefix(MARK) else {
            return Etag::parse(stored);
        };
        let prefix = marked.find(MARK).map(|end| marked.split_at(end));
        let (generation, encrypted) = prefix.map_or((Some(0), stored), |(number, rest)| (number.parse().ok(), rest));
        let generations = self.0.generations();
        match generation.and_then(|generation: usize| generations.get(generation)) {
            Some(keys) => keys.etags.decrypt(encrypted),
            None => Etag::parse(stored),
        }
    }

    /// Every stored form that [`decrypt`](Self::decrypt)s to `etag`, for evaluating conditions on stored metadata.
    pub(crate) fn stored_forms(&self, etag: &Etag) -> Vec<String> {
        let generations = self.0.generations();
        let later = generations.iter().enumerate().skip(1);
        let later = later.filter_map(|(generation, keys)| encrypt(generation, keys, etag));
        generations[0].etags.stored_forms(etag).chain(later).collect()
    }
}

fn encrypt(generation: usize, keys: &DerivedKeys, etag: &Etag) -> Option<String> {
    let encrypted = keys.etags.encrypt(etag)?;
    Some(match generation {
        0 => encrypted,
        _ => format!("{MARK}{generation}{encrypted}"),
    })
}
