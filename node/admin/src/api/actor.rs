//! The sender of an admin request.

use trellis_s3api::bucket::BucketInfo;
use trellis_store::{KeySummary, Provenance};

use super::access::tokens::{Scope, TokenSummary};

/// The authenticated sender of an admin request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Actor {
    /// A local process on the admin socket.
    Socket,
    /// An operator's access key, by its ID.
    Operator(String),
    /// Any other access key, by its ID. It can administer only the buckets that it owns.
    Owner(String),
    /// A bearer token, which can use the routes that its scope covers.
    Token { name: String, scope: Scope },
}

impl Actor {
    pub(crate) fn of_key(key: &KeySummary) -> Actor {
        if key.operator { Actor::Operator(key.id.clone()) } else { Actor::Owner(key.id.clone()) }
    }

    pub(crate) fn of_token(token: &TokenSummary) -> Actor {
        Actor::Token { name: token.name.clone(), scope: token.scope }
    }

    /// Whether the actor may use every route.
    pub(super) fn is_operator(&self) -> bool {
        match self {
            Actor::Socket | Actor::Operator(_) => true,
            Actor::Owner(_) => false,
            Actor::Token { scope, .. } => *scope == Scope::All,
        }
    }

    /// The record of who created an access key and for which bucket, if this actor creates it.
    pub(super) fn provenance(&self, bucket: Option<&BucketInfo>) -> Provenance {
        let created_by = match self {
            Actor::Socket => None,
            Actor::Operator(id) | Actor::Owner(id) => Some(id.clone()),
            Actor::Token { name, .. } => Some(format!("token {name}")),
        };
        match (self, bucket) {
            (Actor::Owner(id), Some(bucket)) => Provenance::child(id, bucket),
            (_, Some(bucket)) if !self.is_operator() => Provenance::namespaced(created_by, bucket),
            (_, bucket) => Provenance::global(created_by, bucket),
        }
    }
}
