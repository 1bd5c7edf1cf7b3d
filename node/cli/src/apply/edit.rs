//! The steps of a plan, and their lines in a diff.

use std::fmt;

use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_admin::layout::{Change, ChangeRequest, Role};
use trellis_admin::{NewBucket, NewKeyName, NewRight, Request, Route, routes};
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::{EVERYONE, Secret};
use trellis_s3api::settings::consistency::ContentAddressing;
use trellis_store::RightChange;

use super::federation::FederationEdit;
use crate::bucket::create::content_addressing;
use crate::layout::share_changes;

/// One step of a plan. A step refers to a key by its ID, or by its name if the plan creates it without a declared ID.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Edit {
    /// One request whose response does not matter. A new setting needs no other variant.
    Call(Call),
    /// Creates a key, and adds its secret to the file of secrets.
    CreateKey(NewKeyName),
    /// Replaces the secret of the key with this ID.
    ImportSecret(String, Secret),
    /// Deletes the user's own secret, by the user's ID.
    DeleteSecret(String),
    /// Adds the generated secret of a key with this ID to the file of secrets.
    SaveSecret(String, Secret),
    /// Changes a provider or a role, and prints the warnings in the response.
    Federation(Box<FederationEdit>),
    /// Replaces the block of a bucket. The route depends on the settings.
    BlockPublicAccess(String, PublicAccessBlock),
    /// Stages a change of the layout.
    Stage(ChangeRequest),
}

/// A request, with its line of the diff and the bucket that it changes.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Call {
    line: String,
    bucket: Option<String>,
    route: (Method, &'static str),
    pub(super) request: Request,
}

impl Call {
    fn new<R: Route<Body: Serialize>>(bucket: Option<&str>, line: String, route: R, body: &R::Body) -> Call {
        let request = Request::new(route, body).ignoring_response();
        Call { line, bucket: bucket.map(str::to_owned), route: (R::METHOD, R::PATH), request }
    }
}

impl Edit {
    /// A request that changes no bucket.
    pub(super) fn call<R: Route<Body: Serialize>>(line: String, route: R, body: &R::Body) -> Edit {
        Edit::Call(Call::new(None, line, route, body))
    }

    /// A request that changes a bucket.
    pub(super) fn in_bucket<R: Route<Body: Serialize>>(bucket: &str, line: String, route: R, body: &R::Body) -> Edit {
        Edit::Call(Call::new(Some(bucket), line, route, body))
    }

    pub(super) fn create_bucket(new: &NewBucket) -> Edit {
        let mut line = format!("+ bucket {}, owned by {}", new.name, new.owner);
        if new.content_addressed {
            line = format!("{line}, {}", content_addressing(ContentAddressing { allow_delete: new.allow_delete }));
        }
        Edit::in_bucket(&new.name, line, routes::CreateBucket, new)
    }

    pub(super) fn change_permission(bucket: &str, key: &str, change: RightChange) -> Edit {
        let grantee = if key == EVERYONE { "everyone" } else { key };
        let line = match change {
            RightChange::AllowRead => format!("+ bucket {bucket}: {grantee} can read"),
            RightChange::AllowWrite => format!("+ bucket {bucket}: {grantee} can read and write"),
            RightChange::Own => format!("~ bucket {bucket}: {grantee} becomes the owner"),
            RightChange::DenyWrite => format!("- bucket {bucket}: {grantee} can only read"),
            RightChange::DenyAll => format!("- bucket {bucket}: {grantee} loses access"),
        };
        Edit::in_bucket(bucket, line, routes::SetBucketRights { bucket }, &NewRight { key: key.to_owned(), change })
    }

    /// The body of the request, if the step is a call of the route `R`.
    pub(super) fn body<R: Route<Body: DeserializeOwned>>(&self) -> Option<R::Body> {
        let Edit::Call(call) = self else { return None };
        let decode = || serde_json::from_slice(&call.request.body).expect("the body was encoded from this type");
        (call.route == (R::METHOD, R::PATH)).then(decode)
    }

    /// Like [`Edit::body`], but also returns the bucket that the call changes.
    pub(super) fn bucket_and_body<R: Route<Body: DeserializeOwned>>(&self) -> Option<(&String, R::Body)> {
        let body = self.body::<R>()?;
        Some((self.bucket().expect("the route changes a bucket"), body))
    }

    pub(super) fn bucket(&self) -> Option<&String> {
        match self {
            Edit::Call(call) => call.bucket.as_ref(),
            Edit::BlockPublicAccess(bucket, _) => Some(bucket),
            Edit::CreateKey(_)
            | Edit::ImportSecret(..)
            | Edit::DeleteSecret(_)
            | Edit::SaveSecret(..)
            | Edit::Federation(_)
            | Edit::Stage(_) => None,
        }
    }

    pub(super) fn layout_change(&self) -> Option<&ChangeRequest> {
        let Edit::Stage(change) = self else { return None };
        Some(change)
    }
}

/// One line of the diff: `+` adds, `~` changes and `-` removes.
impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Edit::Call(call) => write!(f, "{}", call.line),
            Edit::CreateKey(new) => write!(f, "+ key {}", new.name),
            Edit::ImportSecret(id, _) => write!(f, "~ key {id}, new secret"),
            Edit::DeleteSecret(id) => write!(f, "- key {id} loses its own secret (permanent)"),
            Edit::Federation(edit) => write!(f, "{edit}"),
            Edit::SaveSecret(id, _) => write!(f, "~ key {id}, generated secret"),
            Edit::BlockPublicAccess(bucket, block) => {
                let settings = match *block {
                    PublicAccessBlock::ALL => "yes".to_owned(),
                    PublicAccessBlock::NONE => "no".to_owned(),
                    _ => format!("only {}", block.names().join(", ")),
                };
                write!(f, "~ bucket {bucket}: blocks public access: {settings}")
            }
            Edit::Stage(ChangeRequest::Replicas(Change::Assign { node, zone, role, tags })) => {
                write!(f, "~ node {node:.16}")?;
                zone.iter().try_for_each(|zone| write!(f, ", zone {zone}"))?;
                match role {
                    Some(Role::Storage { capacity_bytes: capacity_bytes @ 1.. }) => {
                        write!(f, ", capacity {}", trellis_env::size::format_bytes(*capacity_bytes))?;
                    }
                    Some(Role::Gateway) => write!(f, ", gateway")?,
                    Some(Role::Storage { .. } | Role::Absent { .. }) | None => {}
                }
                tags.iter().try_for_each(|tags| write!(f, ", tags {}", tags.join(" ")))
            }
            Edit::Stage(ChangeRequest::Replicas(Change::Config { replication_factor, zone_redundancy, .. })) => {
                write!(f, "~ layout")?;
                let factor = replication_factor.iter();
                factor.clone().try_for_each(|factor| write!(f, ", {factor} replicas"))?;
                zone_redundancy.iter().try_for_each(|zones| write!(f, ", zone redundancy {zones}"))
            }
            Edit::Stage(ChangeRequest::Shares(changes)) => write!(f, "~ layout, {}", share_changes(changes).join(", ")),
            Edit::Stage(ChangeRequest::Replicas(Change::Remove { node })) => write!(f, "- node {node:.16}"),
            Edit::Stage(ChangeRequest::Replicas(Change::Replace { old, new })) => {
                write!(f, "~ node {new:.16} in place of {old:.16}")
            }
        }
    }
}
