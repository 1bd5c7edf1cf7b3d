//! Routes for the policies of one access key or role, and for explaining its access decisions.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_identity::IdentityError;
use trellis_s3api::access::identity::{AdminAccess, Context, Session, authorize_admin};
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::check::explain;
use trellis_store::access::identity::Attachments;

use super::key_names;
use super::policies::edit_list;
use crate::api::arguments::KeyId;
use crate::context::AdminContext;
use crate::error::AdminError;

/// The action with which a check refers to the admin API.
pub const ADMIN_ACTION: &str = "admin:*";
/// The action whose decision also depends on the trust policy of a role.
const ASSUME_ROLE_ACTION: &str = "sts:AssumeRole";
/// The condition keys that describe the connection of a client.
const CONNECTION_KEYS: [&str; 2] = ["aws:SecureTransport", "aws:SourceIp"];
/// The condition keys whose values follow from the caller, so that a check cannot set them.
const CALLER_KEYS: [&str; 5] = ["aws:groups", "aws:principalarn", "aws:principaltype", "aws:userid", "aws:username"];

/// An atomic change to the policies of an access key or role. Anything that it omits stays unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct AttachmentChange {
    /// The complete list of policies.
    pub policies: Option<BTreeSet<String>>,
    /// The policies to add.
    pub attach: Vec<String>,
    /// The policies to remove.
    pub detach: Vec<String>,
    /// The complete list of groups.
    pub groups: Option<BTreeSet<String>>,
    /// The groups to join.
    pub join: Vec<String>,
    /// The groups to leave.
    pub leave: Vec<String>,
    /// The documents of all policies that belong to this key alone, by name.
    pub inline: Option<BTreeMap<String, String>>,
    /// The ID or name of the access key whose policies this key inherits. An empty string ends the inheritance.
    pub inherits_from: Option<String>,
    /// The document of a policy that must also allow each request. An empty string removes it.
    pub limit: Option<String>,
}

/// A request whose access decision is to be explained.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AccessCheck {
    /// An action such as `s3:GetObject` or `sts:AssumeRole`, or `admin:*` for operator access to the admin API.
    pub action: String,
    /// `BUCKET`, `BUCKET/KEY` or an ARN. `s3:ListAllMyBuckets` and `admin:*` need none.
    #[serde(default)]
    pub resource: String,
    /// The values of condition keys, such as `aws:SourceIp`, or the claims of a role's user, such as `jwt:sub`. A list has
    /// one value per line. By default, the request arrives now, over TLS.
    #[serde(default)]
    pub context: BTreeMap<String, String>,
}

/// An access decision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccessDecision {
    /// Whether the request would be allowed.
    pub allowed: bool,
    /// The statement, grant or other rule that decides.
    pub reason: String,
    /// The condition keys that a policy tests and that the check did not set, such as `aws:SourceIp`. A real request can
    /// get another decision, depending on their values. Omitted if empty.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub depends_on: BTreeSet<String>,
}

impl AttachmentChange {
    /// Applies the change. `inherits_from` must be an ID.
    pub fn apply(&self, attachments: &mut Attachments) {
        let unless_empty = |text: &String| (!text.is_empty()).then(|| text.clone());
        let Attachments { mut policies, mut groups, inline, inherits_from, limit, user } = std::mem::take(attachments);
        policies = self.policies.clone().unwrap_or(policies);
        edit_list(&mut policies, &self.attach, &self.detach);
        groups = self.groups.clone().unwrap_or(groups);
        edit_list(&mut groups, &self.join, &self.leave);
        *attachments = Attachments {
            policies,
            groups,
            inline: self.inline.clone().unwrap_or(inline),
            inherits_from: self.inherits_from.as_ref().map_or(inherits_from, unless_empty),
            limit: self.limit.as_ref().map_or(limit, unless_empty),
            user,
        };
    }
}

pub(crate) async fn show(context: &AdminContext, KeyId(id): KeyId) -> Result<Attachments, AdminError> {
    Ok(context.store().attachments(&id).await?)
}

#[boxed]
pub(crate) async fn change(
    context: &AdminContext,
    KeyId(id): KeyId,
    request: AttachmentChange,
) -> Result<Attachments, AdminError> {
    let store = context.store();
    let mut request = request;
    if let Some(parent) = request.inherits_from.as_mut().filter(|parent| !parent.is_empty()) {
        *parent = key_names::resolve_id(context, parent).await?;
    }
    let apply = |attachments: &mut Attachments| request.apply(attachments);
    Ok(store.change_attachments(&id, &apply).await?)
}

#[boxed]
pub(crate) async fn check(
    context: &AdminContext,
    KeyId(id): KeyId,
    request: AccessCheck,
) -> Result<AccessDecision, AdminError> {
    let key = AccessKey(id);
    let is_derived = |name: &&String| CALLER_KEYS.contains(&name.to_ascii_lowercase().as_str());
    if let Some(name) = request.context.keys().find(is_derived) {
        let message = format!(
            "{name} follows from the caller and cannot be set; to check a signed-in user, name the role and set the \
             user's claims, such as jwt:sub and jwt:groups"
        );
        return Err(AdminError::invalid(message));
    }
    let mut values = Vec::new();
    for (name, lines) in &request.context {
        values.extend(lines.split('\n').map(|value| (name.clone(), value.to_owned())));
    }
    let facts = Context::of_request(None, true, context.now_ms()).overridden(Context { values });
    let facts = facts.map_err(AdminError::invalid)?;
    let session = context.identity().session_for_claims(key.as_str(), &facts).await?;
    if request.action.eq_ignore_ascii_case(ADMIN_ACTION) {
        return check_admin(context, &key, session).await;
    }
    let explanation = explain(context.store(), &key, session, &request.action, &request.resource, &facts).await?;
    let mut decision = AccessDecision {
        allowed: explanation.is_allowed,
        reason: explanation.reason,
        depends_on: explanation.tested_keys,
    };
    if request.action.eq_ignore_ascii_case(ASSUME_ROLE_ACTION) {
        let identity = context.identity();
        match identity.explain_assume_role(&key, &request.resource, &facts).await {
            Ok(None) => {}
            Ok(Some(reason)) => (decision.allowed, decision.reason) = (true, reason),
            Err(IdentityError::Denied(denial)) => (decision.allowed, decision.reason) = (false, denial.reason),
            Err(error) => return Err(error.into()),
        }
        let role_name = request.resource.rsplit('/').next().unwrap_or_default();
        let roles = identity.roles().await?;
        if let Some(role) = roles.iter().find(|role| role.name == role_name) {
            decision.depends_on.extend(connection_keys_in(&role.trust_policy));
        }
    }
    let is_given = |name: &str| request.context.keys().any(|given| given.eq_ignore_ascii_case(name));
    decision.depends_on.retain(|name| !is_given(name));
    Ok(decision)
}

/// The [`CONNECTION_KEYS`] that a trust policy mentions.
fn connection_keys_in(trust_policy: &str) -> Vec<String> {
    let text = trust_policy.to_ascii_lowercase();
    let is_mentioned = |name: &&str| text.contains(&name.to_ascii_lowercase());
    CONNECTION_KEYS.into_iter().filter(is_mentioned).map(str::to_owned).collect()
}

async fn check_admin(
    context: &AdminContext,
    key: &AccessKey,
    session: Option<Session>,
) -> Result<AccessDecision, AdminError> {
    let (summary, signer) = tokio::try_join!(context.access_keys().key_uncached(key), context.store().principal(key))?;
    let result = match summary.zip(signer) {
        None => Err("the access key is disabled, suspended or expired".to_owned()),
        Some((summary, _)) if !summary.operator => Err("the access key is not an operator".to_owned()),
        Some((_, signer)) => {
            let mut identity = signer.identity.as_deref().cloned().unwrap_or_default();
            identity.session = session;
            authorize_admin(Some(&identity), AdminAccess::Change, true)
        }
    };
    Ok(AccessDecision {
        allowed: result.is_ok(),
        reason: result.err().unwrap_or_else(|| "the access key is an operator".to_owned()),
        depends_on: BTreeSet::new(),
    })
}
