//! The sender of an admin request.

use trellis_s3api::bucket::BucketInfo;
use trellis_store::{KeySummary, Provenance};

use super::access::tokens::{Scope, TokenSummary};

/// The sender of an admin request.
pub(crate) enum Actor {
    /// A local process on the admin socket.
    Socket,
    /// An operator's access key.
    Operator(KeySummary),
    /// Any other access key. It can administer only the buckets that it owns.
    Owner(KeySummary),
    /// A bearer token, which can use the routes that its scope covers.
    Token(TokenSummary),
    /// A client of the admin port that was not authenticated.
    Anonymous,
}

impl Actor {
    pub(crate) fn of_key(key: KeySummary) -> Actor {
        if key.operator { Actor::Operator(key) } else { Actor::Owner(key) }
    }

    /// Whether the actor may use every route.
    pub(super) fn is_operator(&self) -> bool {
        match self {
            Actor::Socket | Actor::Operator(_) => true,
            Actor::Owner(_) | Actor::Anonymous => false,
            Actor::Token(token) => token.scope == Scope::All,
        }
    }

    /// The record of who created an access key and for which bucket, if this actor creates it.
    pub(super) fn provenance(&self, bucket: Option<&BucketInfo>) -> Provenance {
        let created_by = match self {
            Actor::Socket | Actor::Anonymous => None,
            Actor::Operator(key) | Actor::Owner(key) => Some(key.id.clone()),
            Actor::Token(token) => Some(format!("token {}", token.name)),
        };
        match (self, bucket) {
            (Actor::Owner(key), Some(bucket)) => Provenance::child(&key.id, bucket),
            (_, Some(bucket)) if !self.is_operator() => Provenance::namespaced(created_by, bucket),
            (_, bucket) => Provenance::global(created_by, bucket),
        }
    }
}
