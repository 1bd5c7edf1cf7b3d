//! The settings of a provider, and their validation.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Uri;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use trellis_env::http::check_url;
use trellis_store::access::keys::sessions::mapping::Mappings;

use crate::IdentityError;
use crate::jwt::{self, Claims, KeySet};

/// The limit for each name, claim and URL, other than the issuer.
const TEXT_MAX_BYTES: usize = 1024;
const ISSUER_MAX_BYTES: usize = 255;
/// The limit for all settings as JSON. Every node reads them once in each cache period while sessions are in use.
const SETTINGS_MAX_BYTES: usize = 32 << 10;

/// The settings of an OpenID Connect provider, without its secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ProviderSettings {
    /// The issuer, exactly as in the claim `iss` of the tokens.
    pub issuer: String,
    /// A token must have one of these values, or the client ID, in the claim `aud`.
    #[serde(default)]
    pub audiences: Vec<String>,
    /// The certificate authorities of the provider in PEM format, instead of those of the operating system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The signing keys as a JWK set. If it is present, no keys are fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<Value>,
    /// The URL of the signing keys, instead of the one in the discovery document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_url: Option<String>,
    /// The claims that policies can use as `jwt:CLAIM`, in addition to `iss`, `sub` and `aud`.
    #[serde(default)]
    pub claims: Vec<String>,
    /// The claim whose values are mapped to groups and roles, or the path of a nested one. The default is `groups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// The groups that a session gets for each value of the groups claim.
    #[serde(default)]
    pub groups: BTreeMap<String, Vec<String>>,
    /// Pairs of a value of the groups claim and a role. The first pair that matches replaces the default role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<(String, String)>,
    /// The role for console sign-in, and for requests that name no role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_role: Option<String>,
    /// The client ID of the console. If it is present, the console offers sign-in with this provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The console URLs to which the provider may redirect after a sign-in.
    #[serde(default)]
    pub redirect_uris: Vec<String>,
    /// The scopes that the console requests.
    #[serde(default)]
    pub scopes: Vec<String>,
}

impl ProviderSettings {
    /// The name of the claim whose values are mapped to groups.
    pub fn groups_claim(&self) -> &str {
        self.groups_claim.as_deref().unwrap_or(Mappings::DEFAULT_CLAIM)
    }

    /// Checks everything that does not depend on the cluster or on the provider.
    pub fn validate(&self) -> Result<(), String> {
        let size = serde_json::to_vec(self).map_or(usize::MAX, |json| json.len());
        if size > SETTINGS_MAX_BYTES {
            return Err(format!("the settings have {size} bytes, but the limit is {SETTINGS_MAX_BYTES}"));
        }
        self.validate_issuer()?;
        if self.audiences.is_empty() && self.client_id.is_none() {
            return Err("specify an audience, so that tokens for other services are rejected".to_owned());
        }
        let optional = [&self.groups_claim, &self.client_id, &self.keys_url];
        let lists = [&self.audiences, &self.claims, &self.redirect_uris, &self.scopes];
        let mut texts = (optional.into_iter().flatten())
            .chain(lists.into_iter().flatten())
            .chain(self.groups.keys())
            .chain(self.roles.iter().map(|(value, _)| value))
            .chain(self.groups.values().flatten());
        let is_invalid =
            |text: &&String| text.is_empty() || text.len() > TEXT_MAX_BYTES || text.contains(char::is_control);
        if let Some(text) = texts.find(is_invalid) {
            return Err(format!(
                "{} must have 1 to {TEXT_MAX_BYTES} bytes and no control characters",
                jwt::quoted(text)
            ));
        }
        self.validate_keys()?;
        for role in self.roles.iter().map(|(_, role)| role).chain(&self.default_role) {
            crate::check_role_name(role)?;
        }
        self.validate_sign_in()
    }

    fn validate_issuer(&self) -> Result<(), String> {
        let issuer = &self.issuer;
        let is_plain = issuer.bytes().all(|byte| byte.is_ascii_graphic() && !b"*?#$".contains(&byte));
        if crate::arn::issuer_name(issuer).is_empty() || issuer.len() > ISSUER_MAX_BYTES || !is_plain {
            return Err(format!(
                "the issuer must be a URL of at most {ISSUER_MAX_BYTES} bytes without a query, such as https://gitlab.com"
            ));
        }
        if self.uses_discovery() {
            check_url(issuer).map_err(|problem| format!("the issuer {problem}"))
        } else {
            Ok(())
        }
    }

    fn validate_keys(&self) -> Result<(), String> {
        if self.ca.as_ref().is_some_and(|text| text.contains("PRIVATE KEY")) {
            return Err("the certificate authority contains a private key; use only the certificate".to_owned());
        }
        match (&self.keys, &self.keys_url) {
            (Some(_), Some(_)) => Err("specify either the signing keys or their URL, not both".to_owned()),
            (Some(keys), None) => {
                (KeySet::parse(keys).map(drop)).map_err(|problem| format!("the key set is invalid: {problem}"))
            }
            (None, Some(url)) => check_url(url).map_err(|problem| format!("the URL of the keys {problem}")),
            (None, None) => Ok(()),
        }
    }

    fn validate_sign_in(&self) -> Result<(), String> {
        if self.client_id.is_some() && (self.redirect_uris.is_empty() || self.default_role.is_none()) {
            return Err(
                "a client ID enables console sign-in, which also needs a redirect URI and a default role".to_owned()
            );
        }
        let is_absolute = |text: &&String| {
            let uri = text.parse::<Uri>();
            !text.contains('#') && uri.is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
        };
        if let Some(uri) = self.redirect_uris.iter().find(|uri| !is_absolute(uri)) {
            return Err(format!(
                "the redirect URI {uri} must be the URL of the console, such as https://trellis.example.org/console/"
            ));
        }
        match self.scopes.iter().find(|scope| scope.contains(' ')) {
            Some(scope) => Err(format!("the scope {scope:?} contains a space; list each scope separately")),
            None => Ok(()),
        }
    }

    /// Whether the discovery document is needed, for the URL of the keys or for sign-in.
    pub(crate) fn uses_discovery(&self) -> bool {
        (self.keys.is_none() && self.keys_url.is_none()) || self.client_id.is_some()
    }

    /// The audiences of a token that are registered. Fails if there are none.
    pub(crate) fn accepted_audiences(&self, claims: &Claims) -> Result<Vec<String>, IdentityError> {
        let claimed = jwt::claim_values(claims, "aud");
        let registered: BTreeSet<&String> = self.audiences.iter().chain(&self.client_id).collect();
        let accepted = registered.into_iter().filter(|audience| claimed.contains(*audience));
        let accepted: Vec<String> = accepted.cloned().collect();
        if accepted.is_empty() {
            return Err(jwt::invalid(format!(
                "the audience of the token (\"aud\") is {}, which is not an audience of the provider",
                jwt::quoted(&claimed.join(", "))
            )));
        }
        // Some providers list all clients of a project in the audience of each ID token.
        if !accepted.iter().any(|audience| self.audiences.contains(audience))
            && let Some(party) = claims.get("azp").filter(|party| party.as_str() != self.client_id.as_deref())
        {
            return Err(jwt::invalid(format!(
                "the token was issued to another client (\"azp\" is {}); request one for the client ID or an audience of \
                 the provider",
                jwt::quoted(party.as_str().unwrap_or_default())
            )));
        }
        Ok(accepted)
    }

    pub(crate) fn mappings(&self) -> Mappings {
        Mappings {
            groups_claim: self.groups_claim().to_owned(),
            groups: self.groups.clone(),
            roles: self.roles.clone(),
        }
    }

    /// The values of the groups claim.
    pub(crate) fn group_values(&self, claims: &Claims) -> Vec<String> {
        jwt::nested_values(claims, self.groups_claim())
    }

    /// The groups that the claims map to.
    pub(crate) fn mapped_groups(&self, claims: &Claims) -> Vec<String> {
        self.mappings().groups_for(&self.group_values(claims))
    }

    /// The role for a request that names none.
    pub(crate) fn role_for(&self, claims: &Claims) -> Option<String> {
        let mappings = self.mappings();
        mappings.role_for(&self.group_values(claims)).or(self.default_role.as_deref()).map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn settings(changes: Value) -> ProviderSettings {
        let mut json = json!({ "issuer": "https://id.example.org", "audiences": ["trellis"] });
        (json.as_object_mut().unwrap()).extend(changes.as_object().unwrap().clone());
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn invalid_settings_are_rejected_with_the_reason() {
        assert_eq!(settings(json!({})).validate(), Ok(()));
        for (changes, reason) in [
            (json!({ "issuer": "" }), "issuer"),
            (json!({ "issuer": "https://id.example.org?a=b" }), "issuer"),
            (json!({ "issuer": "http://id.example.org" }), "https://"),
            (json!({ "audiences": [] }), "audience"),
            (json!({ "audiences": [""] }), "1 to 1024 bytes"),
            (json!({ "keys": { "keys": [] } }), "no signing key"),
            (json!({ "keys_url": "http://id.example.org/keys" }), "https://"),
            (json!({ "ca": "-----BEGIN PRIVATE KEY-----" }), "private key"),
            (json!({ "client_id": "console" }), "redirect URI"),
            (json!({ "redirect_uris": ["/console/"] }), "URL of the console"),
            (json!({ "scopes": ["openid email"] }), "space"),
            (json!({ "claims": vec!["claim"; 10_000] }), "limit"),
        ] {
            let problem = settings(changes).validate().unwrap_err();
            assert!(problem.contains(reason), "{problem}");
        }
    }

    #[test]
    fn only_registered_audiences_and_mapped_groups_count() {
        let settings = settings(json!({ "groups": { "staff": ["readers", "home"], "7": ["home"] } }));
        let claims = |json: Value| json.as_object().unwrap().clone();
        let token = claims(json!({ "aud": ["other", "trellis"], "groups": ["staff", "readers", "admins", 7] }));
        assert_eq!(settings.accepted_audiences(&token).unwrap(), ["trellis"]);
        assert_eq!(settings.mapped_groups(&token), ["home", "readers"]);
        for audience in [json!("other"), json!([]), json!(null), json!({ "trellis": 1 })] {
            assert!(settings.accepted_audiences(&claims(json!({ "aud": audience }))).is_err());
        }
    }
}
