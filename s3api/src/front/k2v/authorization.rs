//! Authorisation of K2V requests, and access to their bodies.
//!
//! A key must own the bucket, have a grant, or be allowed by an identity policy. Bucket policies, ACLs and public access
//! were written for objects, so they never allow a K2V request, but a `Deny` in a bucket policy does apply. In all
//! policies, the partition key takes the place of the object key.
//!
//! The K2V data model is described in [`crate::store::items`].

use std::collections::BTreeSet;

use bytes::Bytes;

use super::input::invalid;
use super::route::partition_resource;
use crate::auth::source::UnreadBody;
use crate::bucket::{Action, BucketInfo};
use crate::http::budget::document::Coverage;
use crate::http::error::{Code, S3Error};
use crate::s3::authorizer::Authorizer;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;

/// What a request does with items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Permission {
    List,
    Read,
    Insert,
    Delete,
}

impl Permission {
    /// The action in a bucket policy.
    fn action(self) -> &'static str {
        match self {
            Permission::List => "ListBucket",
            Permission::Read => "GetObject",
            Permission::Insert => "PutObject",
            Permission::Delete => "DeleteObject",
        }
    }

    fn grant(self) -> Action {
        match self {
            Permission::List | Permission::Read => Action::Read,
            Permission::Insert | Permission::Delete => Action::Write,
        }
    }
}

/// Returns the bucket if the caller has the permission for the path of the request.
pub(super) async fn authorize(
    server: &ServerState,
    request: &S3Request,
    permission: Permission,
) -> Result<BucketInfo, S3Error> {
    let authorizer = request.authorizer(server).await?;
    authorizer.require_grant(permission.action(), permission.grant(), request.target.key())?;
    Ok(authorizer.bucket)
}

/// A batch request whose caller has a grant (a per-bucket permission), but whose entries have not been authorised yet.
pub(super) struct BatchAuthorizer<'c>(Authorizer<'c>);

impl<'c> BatchAuthorizer<'c> {
    /// Rejects a caller without the grant, before the body is read.
    pub(super) async fn new(
        server: &ServerState,
        request: &'c S3Request,
        grant: Action,
    ) -> Result<BatchAuthorizer<'c>, S3Error> {
        let authorizer = request.authorizer(server).await?;
        let actions = match grant {
            Action::Read => [Permission::Read; 2],
            Action::Write | Action::Administer => [Permission::Insert, Permission::Delete],
        };
        authorizer.require_batch_grant(&actions.map(Permission::action), grant)?;
        Ok(BatchAuthorizer(authorizer))
    }

    /// Returns the bucket if the caller has every permission for its partition key.
    pub(super) fn authorize<'p>(
        self,
        required: impl Iterator<Item = (Permission, &'p str)>,
    ) -> Result<BucketInfo, S3Error> {
        if self.0.rules().parsed_policy().is_some() || self.0.identity().is_some() {
            for (permission, partition) in required.collect::<BTreeSet<_>>() {
                let resource = partition_resource(partition)?;
                self.0.require_grant(permission.action(), permission.grant(), Some(&resource))?;
            }
        }
        Ok(self.0.bucket)
    }
}

/// Reads a body that was taken from `request`. It counts against the memory limit for request bodies until it is
/// dropped.
pub(super) async fn read_body(body: UnreadBody, request: &S3Request, limit_bytes: usize) -> Result<Bytes, S3Error> {
    let result = body.read_to_end(&request.headers, limit_bytes as u64, Coverage::Text).await;
    result.map_err(|error| {
        if error.code == Code::MaxMessageLengthExceeded {
            invalid(format!("The request body exceeds the limit of {limit_bytes} bytes."))
        } else {
            error
        }
    })
}
