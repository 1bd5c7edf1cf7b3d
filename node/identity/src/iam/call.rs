//! The argument and the result of a handler, with the parameters and elements that several actions share.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::OnceLock;

use aws_lc_rs::digest::{SHA256, digest};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use trellis_env::hex::hex;
use trellis_s3api::access::identity::IdentityPolicy;
use trellis_s3api::front::query_protocol::{Parameters, QueryError, QuerySigner, Xml};
use trellis_store::ClusterStore;
use trellis_store::access::identity::Attachments;

use super::users;
use crate::{Identity, IdentityError};

/// The characters that RFC 3986 requires to be encoded.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// An authorised request.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) identity: &'a Identity,
    pub(super) parameters: &'a Parameters,
    pub(super) signer: &'a QuerySigner,
    /// Receives the ID of a new user or access key, for the audit trail.
    pub(super) created_id: &'a OnceLock<String>,
}

pub(super) type Reply = Result<Xml, Failure>;

/// An error response, to which the errors of the store and of this crate convert.
pub(super) struct Failure(pub(super) QueryError);

/// The kinds of key rows that have policies.
#[derive(Clone, Copy)]
pub(super) enum Principal {
    User,
    Role,
}

/// A change to a set of names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Edit {
    Add,
    Remove,
}

impl From<QueryError> for Failure {
    fn from(error: QueryError) -> Failure {
        Failure(error)
    }
}

impl<E> From<E> for Failure
where
    IdentityError: From<E>,
{
    fn from(error: E) -> Failure {
        Failure(QueryError::from(IdentityError::from(error)))
    }
}

impl Failure {
    pub(super) fn invalid(message: impl Into<String>) -> Failure {
        Failure(QueryError::validation(message))
    }

    pub(super) fn not_found(message: String) -> Failure {
        IdentityError::NotFound(message).into()
    }

    pub(super) fn delete_conflict(message: String) -> Failure {
        Failure(QueryError::new(409, "DeleteConflict", message))
    }

    /// Converts the error of a deletion, for which a conflict means that the entity is in use.
    pub(super) fn of_deletion(error: impl Into<IdentityError>) -> Failure {
        let error: IdentityError = error.into();
        if let IdentityError::Conflict(message) = error { Failure::delete_conflict(message) } else { error.into() }
    }
}

impl Principal {
    /// The parameter with its name.
    pub(super) fn parameter(self) -> &'static str {
        match self {
            Principal::User => "UserName",
            Principal::Role => "RoleName",
        }
    }
}

impl Edit {
    pub(super) fn apply(self, names: &mut BTreeSet<String>, name: &str) {
        match self {
            Edit::Add => names.insert(name.to_owned()),
            Edit::Remove => names.remove(name),
        };
    }
}

impl<'a> Call<'a> {
    pub(super) fn store(self) -> &'a ClusterStore {
        self.identity.store()
    }

    /// The ID of the user or role that the request names.
    pub(super) async fn principal_id(self, kind: Principal) -> Result<String, Failure> {
        let name = self.parameters.require(kind.parameter())?;
        Ok(match kind {
            Principal::User => users::find(self, name).await?.report.key.id,
            Principal::Role => self.identity.role(name).await?.id,
        })
    }

    pub(super) async fn change_attachments(self, id: &str, change: &(dyn Fn(&mut Attachments) + Sync)) -> Reply {
        let _guard = self.identity.0.iam_edits.lock().await;
        self.store().change_attachments(id, change).await?;
        Ok(Xml::new())
    }

    /// Whether the request has a parameter, even an empty one.
    pub(super) fn has(self, parameter: &str) -> bool {
        self.parameters.names().any(|name| name == parameter)
    }

    /// Whether a parameter is absent or `/`, which is the path of every entity.
    pub(super) fn is_root_path(self, parameter: &str) -> bool {
        self.parameters.get(parameter).is_none_or(|path| path == "/")
    }

    /// A parameter with a name that must be valid on AWS.
    pub(super) fn valid_name(self, parameter: &str, max_bytes: usize) -> Result<&'a str, Failure> {
        let name = self.parameters.require(parameter)?;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
        // As a folder or in a URL, a name of dots would select another path.
        if name.len() <= max_bytes && name.bytes().all(is_allowed) && !name.trim_matches('.').is_empty() {
            Ok(name)
        } else {
            Err(Failure::invalid(format!(
                "{parameter} must consist of 1 to {max_bytes} letters, digits and the characters _+=,.@-"
            )))
        }
    }

    /// The identity policy in the parameter `PolicyDocument`.
    pub(super) fn policy_document(self) -> Result<&'a str, Failure> {
        let document = self.parameters.require("PolicyDocument")?;
        // The AWS CLI sends the byte order mark of a file.
        let document = document.strip_prefix('\u{feff}').unwrap_or(document);
        let policy =
            IdentityPolicy::parse(document).map_err(|error| IdentityError::MalformedPolicy(error.to_string()))?;
        match policy.duplicate_sid() {
            Some(sid) => Err(IdentityError::MalformedPolicy(format!("The Sid {sid:?} occurs twice")).into()),
            None => Ok(document),
        }
    }

    /// An element with those of `members` that the parameter `PathPrefix` selects, which are all or none.
    pub(super) fn members(self, members: impl IntoIterator<Item = Xml>) -> Xml {
        let selected = members.into_iter().filter(|_| self.is_root_path("PathPrefix"));
        selected.fold(Xml::new(), |list, member| list.element("member", member))
    }

    /// A list as the only page of a result.
    pub(super) fn list(self, name: &str, members: impl IntoIterator<Item = Xml>) -> Xml {
        Xml::new().element(name, self.members(members)).text("IsTruncated", false)
    }
}

/// The members of a list of strings.
pub(super) fn text_members(texts: impl IntoIterator<Item = impl Display>) -> Xml {
    texts.into_iter().fold(Xml::new(), |list, text| list.text("member", text))
}

/// A policy in the encoding in which IAM returns it.
pub(super) fn encoded(document: &str) -> impl Display {
    utf8_percent_encode(document, RESERVED)
}

/// The first `bytes` bytes of the SHA-256 hash of a text, in hexadecimal.
pub(super) fn short_digest(text: &str, bytes: usize) -> String {
    hex(&digest(&SHA256, text.as_bytes()).as_ref()[..bytes])
}

/// The ID of a group or a policy, which stores none. It has the form of a key's ID.
pub(super) fn derived_id(prefix: &str, name: &str) -> String {
    format!("{prefix}{}", short_digest(name, 9).to_uppercase())
}
