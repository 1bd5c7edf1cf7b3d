//! The part of AWS's IAM API that sets up roles, inline policies and providers. A *user* is an access key.
//!
//! It has the same callers as the admin API: only operators.

mod providers;
mod roles;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};
use trellis_env::audit::{Entry, Outcome, Via};
use trellis_s3api::access::identity::{AdminAccess, IdentityPolicy, authorize_admin};
use trellis_s3api::front::query_protocol::{Parameters, QueryError, QueryRequest, QuerySigner, Xml};
use trellis_store::access::identity::Attachments;

use crate::jwt::quoted;
use crate::{Identity, IdentityError};

const ROLE_ACTIONS: &[&str] = &[
    "AttachRolePolicy",
    "CreateRole",
    "DeleteRole",
    "DetachRolePolicy",
    "GetRole",
    "ListAttachedRolePolicies",
    "ListInstanceProfilesForRole",
    "ListRoleTags",
    "ListRoles",
    "UpdateAssumeRolePolicy",
    "UpdateRole",
    "UpdateRoleDescription",
];
const PROVIDER_ACTIONS: &[&str] = &[
    "AddClientIDToOpenIDConnectProvider",
    "CreateOpenIDConnectProvider",
    "DeleteOpenIDConnectProvider",
    "GetOpenIDConnectProvider",
    "ListOpenIDConnectProviderTags",
    "ListOpenIDConnectProviders",
    "RemoveClientIDFromOpenIDConnectProvider",
    "UpdateOpenIDConnectProviderThumbprint",
];
const INLINE_POLICY_ACTIONS: &[&str] = &[
    "DeleteRolePolicy",
    "DeleteUserPolicy",
    "GetRolePolicy",
    "GetUserPolicy",
    "ListRolePolicies",
    "ListUserPolicies",
    "PutRolePolicy",
    "PutUserPolicy",
];
pub(crate) const ACTIONS: &[&[&str]] = &[ROLE_ACTIONS, PROVIDER_ACTIONS, INLINE_POLICY_ACTIONS];

/// The parameters that the audit trail shows. Policies are absent, because their conditions can contain secrets.
const AUDITED_PARAMETERS: [&str; 7] =
    ["RoleName", "UserName", "PolicyName", "PolicyArn", "Url", "ClientID", "OpenIDConnectProviderArn"];
const POLICY_NAME_MAX_BYTES: usize = 128;
/// The characters that RFC 3986 requires to be encoded. IAM returns policies in that encoding.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The audit entry of a change in progress. It is logged when it is dropped, so that a client cannot hide a change by
/// disconnecting.
struct PendingChange(Entry);

impl Drop for PendingChange {
    fn drop(&mut self) {
        self.0.outcome = Outcome::of_status(self.0.status);
        self.0.log();
    }
}

impl Identity {
    /// Authorises, runs and audits an action.
    pub(crate) async fn iam(&self, request: &QueryRequest) -> Result<Xml, QueryError> {
        let signer = request.signer.as_ref();
        let signer = signer.ok_or_else(|| QueryError::access_denied("Sign the request with an access key."))?;
        if request.action.starts_with("Get") || request.action.starts_with("List") {
            self.authorize_operator(signer, AdminAccess::Read).await?;
            return self.run_iam_action(request).await;
        }
        let actor = match &signer.session {
            Some(session) => session.actor(),
            None => format!("key {}", signer.key),
        };
        let mut audit = PendingChange(Entry::new(actor, Via::S3, format!("iam:{}", request.action)));
        audit.0.address = request.address;
        let change = async {
            self.authorize_operator(signer, AdminAccess::Change).await?;
            self.check_not_exposed(signer).await?;
            self.run_iam_action(request).await
        };
        // A user that was not found may be a secret that was passed by mistake, so it is added only after a success.
        audit.0.details = audited_parameters(&request.parameters, false);
        let result = change.await;
        audit.0.details = audited_parameters(&request.parameters, result.is_ok());
        audit.0.status = Some(result.as_ref().map_or_else(|error| error.status, |_| 200));
        result
    }

    async fn authorize_operator(&self, signer: &QuerySigner, access: AdminAccess) -> Result<(), QueryError> {
        let key = self.store().access_keys.key_uncached(&signer.key).await?;
        if !key.is_some_and(|key| key.operator) {
            return Err(QueryError::access_denied("Only operators can use the IAM API."));
        }
        authorize_admin(signer.identity.as_deref(), access, true).map_err(QueryError::access_denied)
    }

    /// As in the admin API, credentials that a revoked node may know can only read.
    async fn check_not_exposed(&self, signer: &QuerySigner) -> Result<(), QueryError> {
        let is_exposed = match &signer.session {
            Some(session) => self.store().is_exposed_session(session).await?,
            None => self.store().is_exposed_key(&signer.key, Some(&signer.secret)).await?,
        };
        if is_exposed {
            Err(QueryError::access_denied(
                "A revoked node may know these credentials, so they can only read; `trellis cluster-secret status` lists the \
                 keys and roles to rotate.",
            ))
        } else {
            Ok(())
        }
    }

    async fn run_iam_action(&self, request: &QueryRequest) -> Result<Xml, QueryError> {
        let parameters = &request.parameters;
        // SDKs send an empty list as its name without a value.
        let is_unsupported = |name: &&str| {
            (name.starts_with("Tags") || *name == "PermissionsBoundary") && parameters.get(name).is_some()
        };
        if let Some(name) = parameters.names().find(is_unsupported) {
            return Err(QueryError::validation(format!("The parameter {name:.64} is not supported.")));
        }
        match request.action {
            action if ROLE_ACTIONS.contains(&action) => self.iam_role_action(action, parameters).await,
            action if PROVIDER_ACTIONS.contains(&action) => self.iam_provider_action(action, parameters).await,
            action => self.iam_inline_policy(action, parameters).await,
        }
    }

    /// Puts, gets, lists or deletes the inline policies of a role or a user.
    async fn iam_inline_policy(&self, action: &str, parameters: &Parameters) -> Result<Xml, QueryError> {
        let parameter = if action.contains("Role") { "RoleName" } else { "UserName" };
        let holder = parameters.require(parameter)?;
        let id = match parameter {
            "RoleName" => self.role(holder).await?.id,
            _ => self.user_id(holder).await?,
        };
        let current = self.store().attachments(&id).await.map_err(IdentityError::from)?.inline;
        if action.starts_with("List") {
            let names = current.keys().fold(Xml::new(), |list, name| list.text("member", name));
            return Ok(Xml::new().element("PolicyNames", names).text("IsTruncated", false));
        }
        let name = policy_name(parameters)?;
        let missing = || IdentityError::NotFound(format!("{holder} has no inline policy {name}"));
        let document = if action.starts_with("Put") {
            Some(policy_document(parameters)?)
        } else {
            let document = utf8_percent_encode(current.get(name).ok_or_else(missing)?, RESERVED);
            if action.starts_with("Get") {
                let result = Xml::new().text(parameter, holder).text("PolicyName", name);
                return Ok(result.text("PolicyDocument", document));
            }
            None
        };
        let change = |attachments: &mut Attachments| match document {
            Some(document) => drop(attachments.inline.insert(name.to_owned(), document.to_owned())),
            None => drop(attachments.inline.remove(name)),
        };
        (self.store().change_attachments(&id, &change).await).map_err(IdentityError::from)?;
        Ok(Xml::new())
    }

    /// The ID of the access key with this ID or global name.
    async fn user_id(&self, user: &str) -> Result<String, IdentityError> {
        let keys = self.store().access_keys.list_keys().await?;
        if keys.iter().any(|key| key.id == user) {
            return Ok(user.to_owned());
        }
        let mut namesakes = keys.into_iter().filter(|key| key.has_global_name(user));
        match (namesakes.next(), namesakes.next()) {
            (Some(key), None) => Ok(key.id),
            (None, _) => Err(IdentityError::NotFound(format!("there is no access key {}", quoted(user)))),
            (Some(_), Some(_)) => Err(IdentityError::Invalid(format!(
                "several access keys are named {user}; use an ID from `trellis key list`"
            ))),
        }
    }
}

fn audited_parameters(parameters: &Parameters, includes_user: bool) -> Value {
    let names = AUDITED_PARAMETERS.into_iter().filter(|name| includes_user || *name != "UserName");
    let values = names.filter_map(|name| Some((name.to_owned(), Value::from(parameters.get(name)?))));
    serde_json::json!({ "request": values.collect::<Map<String, Value>>() })
}

fn policy_name(parameters: &Parameters) -> Result<&str, QueryError> {
    let name = parameters.require("PolicyName")?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
    if name.len() <= POLICY_NAME_MAX_BYTES && name.bytes().all(is_allowed) {
        Ok(name)
    } else {
        Err(QueryError::validation(format!(
            "PolicyName must consist of 1 to {POLICY_NAME_MAX_BYTES} letters, digits and the characters _+=,.@-"
        )))
    }
}

fn policy_document(parameters: &Parameters) -> Result<&str, QueryError> {
    let document = parameters.require("PolicyDocument")?;
    let policy = IdentityPolicy::parse(document).map_err(|error| IdentityError::MalformedPolicy(error.to_string()))?;
    match policy.duplicate_sid() {
        Some(sid) => Err(IdentityError::MalformedPolicy(format!("The Sid {sid:?} occurs twice")).into()),
        None => Ok(document),
    }
}

/// A list with all its members. No list is long enough to need pagination.
fn list(name: &str, members: impl IntoIterator<Item = Xml>) -> Xml {
    let members = members.into_iter().fold(Xml::new(), |list, member| list.element("member", member));
    Xml::new().element(name, members).text("IsTruncated", false)
}
