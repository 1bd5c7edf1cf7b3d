//! The access rules of [routes](super::routes), and the decision whether the sender of a request meets one.
//!
//! The admin port has already authenticated the sender, and applied the policies of its access key or session.

use hyper::{Method, StatusCode};
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_store::KeySummary;

use super::access::tokens::{Scope, TokenSummary};
use super::actor::Actor;
use super::arguments::Input;
use super::buckets;
use super::dispatch::{Flag, Row};
use super::routes::{ListBuckets, SignIn};
use crate::client::Route;
use crate::context::AdminContext;
use crate::error::AdminError;

/// Who may use a route. The admin socket meets every rule. Whatever the rule, a token of the scope `read` can use only GET.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Anyone, without authentication.
    Anyone,
    /// Every access key and token. The handler must limit its response to the caller's own resources.
    AnyCaller,
    /// The access key that owns the `{bucket}` in the path, operators, and tokens.
    BucketOwner,
    /// Operators and tokens.
    ReadToken,
    /// Operators, and tokens of the scope `buckets` or `all`.
    BucketsToken,
    /// Operators: their access keys, and tokens of the scope `all`.
    Operator,
    /// Like `Operator`, for an action on a `{bucket}`. A token of the scope `buckets` gets an error that names the action.
    OperatorAction(&'static str),
    /// Only the admin socket. Operators get this error.
    Socket(&'static str),
}

impl Access {
    /// The rule for a request. An unknown route has the rule that is usual for its method and path, which only decides
    /// whether the sender gets 404 or is denied.
    pub(crate) fn of(method: &Method, path: &str) -> Access {
        let is_below =
            |root| path.strip_prefix(root).is_some_and(|rest: &str| rest.is_empty() || rest.starts_with('/'));
        match Row::find(method, path) {
            Some(row) => row.access,
            None if is_below(SignIn::PATH) => Access::Anyone,
            None if method == Method::GET => Access::ReadToken,
            None if is_below(ListBuckets::PATH) => Access::BucketsToken,
            None => Access::Operator,
        }
    }

    /// Whether the scope of a token covers a request with this rule. It does not follow that the token may send it.
    fn is_in_scope(self, scope: Scope, method: &Method) -> bool {
        match self {
            Access::Anyone | Access::AnyCaller | Access::BucketOwner | Access::ReadToken => {
                scope != Scope::Read || method == Method::GET
            }
            Access::BucketsToken => scope != Scope::Read,
            Access::Operator | Access::OperatorAction(_) | Access::Socket(_) => scope == Scope::All,
        }
    }
}

/// Fails unless the sender of a request meets the rule.
pub(super) async fn authorize(input: &Input<'_>, access: Access) -> Result<(), AdminError> {
    let context = input.call.context;
    match (&input.call.actor, access) {
        (Actor::Socket, _) | (_, Access::Anyone) => Ok(()),
        (Actor::Anonymous, _) => Err(unauthenticated_error()),

        (Actor::Owner(_), Access::AnyCaller) => Ok(()),
        (Actor::Owner(key), Access::BucketOwner) => {
            let bucket = owned_bucket(context, &key.id, input.verbatim("bucket")).await?;
            assert!(input.bucket.set(bucket).is_ok(), "no bucket is looked up before the access check");
            Ok(())
        }
        (Actor::Owner(key), _) => Err(not_operator_error(key)),

        (Actor::Token(TokenSummary { scope: Scope::Buckets, .. }), Access::OperatorAction(action)) => {
            // The denial takes the place of an error in the body, so a missing bucket usually precedes it. Such a token
            // can list all buckets anyway.
            if !input.has(Flag::BodyFirst) {
                buckets::find(context, input.verbatim("bucket")).await?;
            }
            Err(AdminError::forbidden(format!("{action} requires an operator key, or a token with the scope `all`")))
        }
        (Actor::Token(token), _) if !access.is_in_scope(token.scope, input.method) => Err(scope_error(token)),

        (Actor::Operator(_) | Actor::Token(_), Access::Socket(message)) => Err(AdminError::forbidden(message)),
        (
            Actor::Operator(_) | Actor::Token(_),
            Access::AnyCaller
            | Access::BucketOwner
            | Access::ReadToken
            | Access::BucketsToken
            | Access::Operator
            | Access::OperatorAction(_),
        ) => Ok(()),
    }
}

/// The bucket of that name, if the key owns it now. The error does not reveal whether the bucket exists.
async fn owned_bucket(context: &AdminContext, key: &str, name: &str) -> Result<BucketInfo, AdminError> {
    let found = match BucketName::parse(name) {
        Ok(name) => context.buckets().bucket_uncached(&name).await?,
        Err(_) => None,
    };
    let owned = found.filter(|bucket| bucket.owner.as_str() == key);
    owned.ok_or_else(|| AdminError::forbidden(format!("the access key {key} does not own a bucket named {name}")))
}

pub(crate) fn unauthenticated_error() -> AdminError {
    let message = "sign the request with an access key (AWS Signature Version 4, service s3), or send a bearer token";
    AdminError::new(StatusCode::UNAUTHORIZED, message)
}

fn not_operator_error(caller: &KeySummary) -> AdminError {
    AdminError::forbidden(format!(
        "the access key {0} is not an operator; to make it one, run `trellis key allow {0} --operator` on a node",
        caller.id
    ))
}

fn scope_error(token: &TokenSummary) -> AdminError {
    AdminError::forbidden(format!(
        "the scope of the token {} does not cover this request; use one with the scope `all`, created after the last \
         revocation of a node if there was one",
        token.name
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::ROWS;

    #[test]
    fn each_scope_permits_only_its_methods_and_paths() {
        let covered = |scope: Scope| {
            let requests = [
                (Method::GET, "/v1/keys"),
                (Method::POST, "/v1/buckets"),
                (Method::DELETE, "/v1/buckets/photos"),
                (Method::POST, "/v1/keys"),
                (Method::POST, "/v1/bucketsful"),
            ];
            requests.map(|(method, path)| Access::of(&method, path).is_in_scope(scope, &method))
        };
        assert_eq!(covered(Scope::Read), [true, false, false, false, false]);
        assert_eq!(covered(Scope::Buckets), [true, true, true, false, false]);
        assert_eq!(covered(Scope::All), [true; 5]);
    }

    #[test]
    fn read_scope_covers_exactly_the_get_routes() {
        for Row { method, path, access, .. } in ROWS {
            assert_eq!(access.is_in_scope(Scope::Read, method), method == Method::GET, "{method} {path}");
        }
    }

    #[test]
    fn rules_about_a_bucket_have_one_in_the_path() {
        for Row { path, access, .. } in ROWS {
            let needs_bucket = matches!(access, Access::BucketOwner | Access::OperatorAction(_));
            assert!(!needs_bucket || path.contains("{bucket}"), "{path}");
        }
    }
}
