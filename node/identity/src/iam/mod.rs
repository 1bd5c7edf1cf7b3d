//! The part of AWS's IAM API that manages users, access keys, policies, groups, roles, providers and their tags.
//!
//! This module authorises and audits the actions, which [`actions`] lists. Only unrestricted operators can call them.

mod access_keys;
pub(crate) mod actions;
mod attached_policies;
mod call;
mod groups;
mod inline_policies;
mod policies;
mod providers;
mod roles;
mod tags;
mod users;

use std::sync::OnceLock;

use serde_json::{Map, Value, json};
use trellis_env::audit::{Entry, Outcome, Via};
use trellis_s3api::access::identity::{AdminAccess, authorize_admin};
use trellis_s3api::front::query_protocol::{Parameters, QueryError, QueryRequest, QuerySigner, Xml};

use crate::Identity;
use actions::Action;
use call::Call;

/// The parameters that the audit trail shows. Policies are absent, because their conditions can contain secrets.
const AUDITED_PARAMETERS: [&str; 8] =
    ["RoleName", "GroupName", "PolicyName", "PolicyArn", "Status", "Url", "ClientID", "OpenIDConnectProviderArn"];
/// The parameters that it shows only after a success, because a secret may have been passed in them by mistake.
const AUDITED_KEY_PARAMETERS: [&str; 2] = ["UserName", "AccessKeyId"];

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
        let action = actions::find(request.action).expect("the server passes only the names in the table");
        let signer = request.signer.as_ref();
        let signer = signer.ok_or_else(|| QueryError::access_denied("Sign the request with an access key."))?;
        let parameters = &request.parameters;
        let created_id = &OnceLock::new();
        let call = Call { identity: self, parameters, signer, created_id };
        if action.access == AdminAccess::Read {
            self.authorize_operator(signer, AdminAccess::Read).await?;
            return run(action, call).await;
        }
        let mut audit = PendingChange(Entry::new(signer.actor(), Via::S3, format!("iam:{}", action.name)));
        audit.0.address = request.address;
        audit.0.details = audit_details(parameters, false);
        let result = self.run_change(action, call).await;
        audit.0.details = audit_details(parameters, result.is_ok());
        if let Some(id) = created_id.get() {
            audit.0.details["result"] = json!({ "id": id });
        }
        audit.0.status = Some(result.as_ref().map_or_else(|error| error.status, |_| 200));
        result
    }

    async fn run_change(&self, action: &Action, call: Call<'_>) -> Result<Xml, QueryError> {
        let last_revocation = || self.store().keychain().state().history().last_revocation();
        let revocation = last_revocation();
        self.authorize_operator(call.signer, AdminAccess::Change).await?;
        self.check_not_exposed(call.signer).await?;
        let result = run(action, call).await?;
        // The caller was checked before the revocation, but a secret in the result may count as created after it.
        if last_revocation() != revocation {
            let message =
                "A node was revoked during the request, so its result is withheld. The change has taken effect.";
            return Err(QueryError::new(503, "ServiceUnavailable", message));
        }
        Ok(result)
    }

    async fn authorize_operator(&self, signer: &QuerySigner, access: AdminAccess) -> Result<(), QueryError> {
        let principal = self.store().access_keys.signer_uncached(&signer.signing_key).await?;
        if !principal.is_some_and(|principal| principal.operator) {
            return Err(QueryError::access_denied("Only operators can use the IAM API."));
        }
        authorize_admin(signer.identity.as_deref(), access, true).map_err(QueryError::access_denied)
    }

    /// As in the admin API, credentials that a revoked node may know can only read.
    async fn check_not_exposed(&self, signer: &QuerySigner) -> Result<(), QueryError> {
        let is_exposed = match &signer.session {
            Some(session) => self.store().is_exposed_session(session).await?,
            None => self.store().is_exposed_key(&signer.signing_key, Some(&signer.secret)).await?,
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
}

/// Runs an authorised action, unless it has a parameter that it would not be safe to ignore.
async fn run(action: &Action, call: Call<'_>) -> Result<Xml, QueryError> {
    if call.parameters.get("PermissionsBoundary").is_some() {
        return Err(QueryError::validation("The parameter PermissionsBoundary is not supported."));
    }
    if !call.is_root_path("Path") {
        return Err(QueryError::validation("Paths are not supported; omit Path, or set it to \"/\"."));
    }
    (action.handler)(call).await.map_err(|failure| failure.0)
}

fn audit_details(parameters: &Parameters, has_succeeded: bool) -> Value {
    let names = AUDITED_PARAMETERS.into_iter().chain(AUDITED_KEY_PARAMETERS.into_iter().filter(|_| has_succeeded));
    let values = names.filter_map(|name| Some((name.to_owned(), Value::from(parameters.get(name)?))));
    json!({ "request": values.collect::<Map<String, Value>>() })
}
