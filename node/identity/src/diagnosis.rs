//! Explains to an operator why a token is accepted or rejected. It issues no session.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trellis_s3api::access::identity::{Context, Session};
use trellis_s3api::store::ObjectStore;

use crate::jwt::{self, Claims, Token};
use crate::web_identity::new_session;
use crate::{Identity, IdentityError, Provider, Role};

/// A request to test a provider.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TokenTest {
    /// A token of the provider. Without one, only the keys are fetched.
    pub token: Option<String>,
    /// The name or the ARN of the role to test. The default is the provider's mapped or default role, if it has one.
    pub role: Option<String>,
}

/// The result of a test.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TokenTestReport {
    /// Whether the token passed all checks. Without a token, whether the keys could be fetched.
    pub accepted: bool,
    /// The checks, in the order in which they were made.
    pub checks: Vec<TokenCheck>,
    /// The claims of the token, even if it was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<Claims>,
    /// The groups that the claims map to.
    pub groups: Vec<String>,
}

/// One check of a test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TokenCheck {
    /// `keys`, `format`, `issuer`, `signature`, `lifetime`, `audience`, `subject` or `trust`.
    pub name: String,
    /// Whether the check passed.
    pub passed: bool,
    /// What the check found.
    pub detail: String,
}

impl TokenTestReport {
    /// Records a check. A failure of the cluster is no property of the token, so it is returned instead.
    fn record(&mut self, name: &str, result: Result<String, IdentityError>) -> Result<(), IdentityError> {
        if let Err(error @ IdentityError::Store(_)) = result {
            return Err(error);
        }
        self.accepted &= result.is_ok();
        self.checks.push(TokenCheck {
            name: name.to_owned(),
            passed: result.is_ok(),
            detail: result.unwrap_or_else(|error| error.to_string()),
        });
        Ok(())
    }
}

impl Identity {
    /// Fetches the keys of a provider, and makes all checks of a token, including those after the first failure.
    pub async fn test_provider(&self, name: &str, test: TokenTest) -> Result<TokenTestReport, IdentityError> {
        let provider = Arc::new(self.stored_provider(name).await?.0);
        let mut report = TokenTestReport { accepted: true, ..TokenTestReport::default() };
        let fetch = self.refresh(&provider).await;
        let ids = self.report(&provider).await?.key_ids;
        let origin = match provider.settings.keys {
            Some(_) => "the settings contain",
            None => "the provider publishes",
        };
        report.record("keys", fetch.map(|()| format!("{origin} the keys {ids:?}")))?;
        if let Some(token) = &test.token {
            // Stored keys can verify the token while the provider is down.
            report.accepted = true;
            self.test_token(&provider, token, test.role.as_deref(), &mut report).await?;
        }
        Ok(report)
    }

    /// The session that a user would have in a role, if the token had the `jwt:` values of `context`; `None` if there are
    /// no such values. The trust policy is not evaluated.
    pub async fn session_for_claims(&self, role_id: &str, context: &Context) -> Result<Option<Session>, IdentityError> {
        let mut claims = claims_in(context);
        if claims.is_empty() {
            return Ok(None);
        }
        let invalid = |message: &str| IdentityError::Invalid(message.to_owned());
        let role = self.store().role_with_id(role_id).await?.map(Role::from);
        let role =
            role.ok_or_else(|| invalid("only the sessions of a role have claims; name a role, or omit the jwt: keys"))?;
        let subject =
            jwt::subject(&claims).map_err(|_| invalid("specify the user with one value of jwt:sub"))?.to_owned();
        let mut providers = self.providers().await?;
        providers.retain(|provider| {
            role.trusts(provider) && claims.get("iss").is_none_or(|issuer| *issuer == provider.settings.issuer)
        });
        let provider = match providers.as_slice() {
            [provider] => provider,
            [] => {
                return Err(invalid("the role trusts no such provider; `trellis role show` prints its trust policy"));
            }
            _ => return Err(invalid("the role trusts several providers; select one with jwt:iss")),
        };
        let settings = &provider.settings;
        let audience = settings.client_id.as_ref().or(settings.audiences.first());
        claims.entry("iss").or_insert(settings.issuer.as_str().into());
        claims.entry("aud").or_insert(audience.cloned().into());
        let issued = new_session(provider, &role, &claims, None)?;
        let session = Session {
            groups: self.store().group_policies(&issued.groups).await?,
            name: issued.name,
            policy: None,
            group_names: issued.groups,
            claims: issued.claims,
        };
        Ok(Some(session.with_user(&provider.name, &subject)))
    }

    async fn test_token(
        &self,
        provider: &Arc<Provider>,
        token: &str,
        role: Option<&str>,
        report: &mut TokenTestReport,
    ) -> Result<(), IdentityError> {
        let token = match Token::parse(token) {
            Ok(token) => token,
            Err(error) => return report.record("format", Err(error)),
        };
        let settings = &provider.settings;
        let claims = &token.claims;
        (report.claims, report.groups) = (Some(claims.clone()), settings.mapped_groups(claims));
        report.record("issuer", token.check_issuer(&settings.issuer).map(|()| settings.issuer.clone()))?;
        let signature = self.check_signature(provider, &token).await;
        report.record("signature", signature.map(|()| "valid".to_owned()))?;
        let lifetime = token.check_lifetime(self.now_ms());
        report.record("lifetime", lifetime.map(|()| "not expired".to_owned()))?;
        let audiences = settings.accepted_audiences(claims);
        let subject = jwt::subject(claims);
        let can_evaluate_trust = audiences.is_ok() && subject.is_ok();
        report.record("audience", audiences.map(|audiences| audiences.join(", ")))?;
        report.record("subject", subject.map(str::to_owned))?;
        if can_evaluate_trust && (role.is_some() || settings.role_for(claims).is_some()) {
            report.record("trust", self.test_trust(provider, claims, role).await)?;
        }
        Ok(())
    }

    async fn test_trust(
        &self,
        provider: &Provider,
        claims: &Claims,
        role: Option<&str>,
    ) -> Result<String, IdentityError> {
        let admission = self.admit(provider, claims, role, None, &[]).await?;
        let name = &admission.role.name;
        match self.store().access_keys.key_uncached(&admission.session.parent).await? {
            Some(_) => Ok(format!("role {name}: {} of the trust policy allows the request", admission.statement)),
            None => Err(IdentityError::denied(format!("the role {name} is disabled or has expired"))),
        }
    }
}

/// The values of the keys `jwt:NAME`. A repeated key becomes a list.
fn claims_in(context: &Context) -> Claims {
    let mut claims = Claims::new();
    for (key, value) in &context.values {
        if let Some((_, name)) = key.split_once(':').filter(|(prefix, _)| prefix.eq_ignore_ascii_case("jwt")) {
            let mut values = jwt::claim_values(&claims, name);
            values.push(value.clone());
            let claim = if values.len() == 1 { value.as_str().into() } else { values.into() };
            claims.insert(name.to_owned(), claim);
        }
    }
    claims
}
