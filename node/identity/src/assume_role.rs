//! Decides whether an access key may assume a role.

use trellis_s3api::access::identity::{Context, Identity as KeyIdentity, authorize_service};
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::front::query_protocol::{QueryError, QueryRequest};
use trellis_s3api::store::ObjectStore;

use crate::sts::is_own_key;
use crate::trust::Applicant;
use crate::{Identity, IdentityError, Role};

impl Identity {
    /// The role that an AssumeRole request names, if the access key that signed the request may assume it.
    pub(crate) async fn role_for_key(&self, role_arn: &str, request: &QueryRequest) -> Result<Role, QueryError> {
        let signer = request.signer.as_ref();
        let signer = signer.ok_or_else(|| QueryError::access_denied("Sign the request with an access key."))?;
        let caller = (&signer.key, signer.identity.as_deref());
        let values = condition_values(request);
        let result = self.authorize_key(role_arn, caller, &request.context, &values).await;
        let log = |error: &IdentityError| self.log_rejection("AssumeRole", signer.key.as_str(), request.address, error);
        Ok(result.inspect_err(log)?.0)
    }

    /// Decides an AssumeRole request without issuing a session, and returns the reason why it is allowed. `None` means
    /// that `reference` stands for the key itself, which has no trust policy.
    pub async fn explain_assume_role(
        &self,
        key: &AccessKey,
        reference: &str,
        context: &Context,
    ) -> Result<Option<String>, IdentityError> {
        if reference.is_empty() || is_own_key(reference) {
            return Ok(None);
        }
        let unusable = || IdentityError::denied("the access key is disabled, suspended or expired, or is a role");
        let signer = self.store().principal(key).await?;
        let signer = signer.filter(|signer| signer.identity.as_deref().is_none_or(|identity| !identity.is_role));
        let signer = signer.ok_or_else(unusable)?;
        let caller = (&signer.credential.principal(key), signer.identity.as_deref());
        let (role, statement) = self.authorize_key(reference, caller, context, &context.values).await?;
        if self.store().principal(&AccessKey(role.id)).await?.is_none() {
            return Err(IdentityError::denied("the role is disabled or has expired"));
        }
        Ok(Some(format!("{statement} of the trust policy allows the request")))
    }

    /// The role, and the statement of its trust policy that allows the key. `values` are for the conditions of that policy.
    async fn authorize_key(
        &self,
        role_arn: &str,
        (key, identity): (&AccessKey, Option<&KeyIdentity>),
        context: &Context,
        values: &[(String, String)],
    ) -> Result<(Role, String), IdentityError> {
        let role = self.requested_role(role_arn).await?;
        let applicant = Applicant::Key { id: key.as_str(), trusted_keys: &role.trusted_keys };
        let statement = role.check_trust(applicant, values)?;
        if let Some(parent) = identity.and_then(|identity| identity.parent.as_deref()) {
            let id = parent.id.as_str();
            let trusted_keys = &role.trusted_keys;
            let result = role.policy()?.check_denials(Applicant::Key { id, trusted_keys }, values);
            result.map_err(|denial| {
                role.denial(denial.kind, &format!("{denial} to {id}, on which the access key depends"))
            })?;
        }
        authorize_service(identity, "sts:AssumeRole", &role.arn, true, context).map_err(IdentityError::denied)?;
        let key = self.store().access_keys.key_uncached(key).await?;
        if key.is_none_or(|key| key.parent.is_some()) {
            let reason = "a key that a bucket owner has created is limited to that bucket, and cannot assume a role";
            return Err(IdentityError::denied(reason));
        }
        Ok((role, statement))
    }
}

/// The values of the condition keys of a request for a session.
pub(crate) fn condition_values(request: &QueryRequest) -> Vec<(String, String)> {
    let parameters = ["ExternalId", "RoleSessionName"].into_iter().filter_map(|name| {
        let value = request.parameters.get(name)?;
        Some((format!("sts:{name}"), value.to_owned()))
    });
    request.context.values.iter().cloned().chain(parameters).collect()
}
