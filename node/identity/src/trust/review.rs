//! Finds trust policies that admit all users of a provider.

use std::collections::BTreeSet;

use super::{Applicant, Condition, Principal, Statement, Subject, TrustPolicy};
use crate::jwt::Claims;

/// Issuers at which anyone can create an account. For those in `public_issuers`, an open policy is rejected instead.
const OPEN_REGISTRATION: [&str; 10] = [
    "accounts.google.com",
    "appleid.apple.com",
    "codeberg.org",
    "gitea.com",
    "huggingface.co",
    "id.twitch.tv",
    // The tenant of personal Microsoft accounts.
    "login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad",
    "orcid.org",
    "www.facebook.com",
    "www.linkedin.com",
];
/// The claims that do not distinguish one user from another.
const COMMON_CLAIMS: [&str; 7] = ["acr", "amr", "aud", "azp", "email_verified", "iss", "typ"];
/// Values that a condition accepts only if it selects no particular users.
const ARBITRARY_VALUES: [&str; 2] = ["~@gmail.com", "system:serviceaccount:~:~"];

impl TrustPolicy {
    /// The issuers that some `Allow` names.
    pub(crate) fn issuers(&self) -> BTreeSet<&str> {
        let allowing = self.statements.iter().filter(|statement| statement.allows && statement.covers_web_identities);
        let issuers = allowing.flat_map(|statement| &statement.principals).filter_map(|principal| match principal {
            Principal::Provider(issuer) => Some(issuer.as_str()),
            Principal::Everyone | Principal::Key(_) => None,
        });
        issuers.collect()
    }

    /// Describes each issuer whose users all become operators, or through which the public can assume the role.
    pub(crate) fn warnings(&self, role: &str, is_operator: bool) -> Vec<String> {
        let warning = |issuer: &str| {
            let is_public =
                OPEN_REGISTRATION.iter().any(|public| format!("{issuer}/").starts_with(&format!("{public}/")));
            let users = if is_public {
                format!("every user of {issuer}, where anyone can create an account,")
            } else {
                format!("every user of {issuer}")
            };
            let result = if is_operator { " and become an operator" } else { "" };
            ((is_public || is_operator) && self.admits_everyone(issuer)).then(|| {
                format!(
                    "{users} can assume the role {role}{result}; restrict its trust policy, for example with `trellis \
                     role set {role} --trust-provider PROVIDER --subject SUBJECT`"
                )
            })
        };
        self.issuers().into_iter().filter_map(warning).collect()
    }

    /// Whether the policy allows the tokens of an issuer without selecting particular users.
    pub(crate) fn admits_everyone(&self, issuer: &str) -> bool {
        let claims = &Claims::new();
        let applies = |statement: &&Statement| {
            statement.names(Applicant::WebIdentity { issuer, claims })
                && statement.conditions.iter().all(|condition| condition.holds_for_anyone(statement.allows))
        };
        let applying: Vec<&Statement> = self.statements.iter().filter(applies).collect();
        !applying.is_empty() && applying.iter().all(|statement| statement.allows)
    }
}

impl Condition {
    /// Whether the condition can hold (in an `Allow`) or must hold (in a `Deny`) for a user whom it does not name.
    fn holds_for_anyone(&self, allows: bool) -> bool {
        match &self.subject {
            Subject::Claim { name, .. } if !COMMON_CLAIMS.contains(&name.as_str()) => {
                // Every token has a subject.
                let absent = (name != "sub").then(Vec::new);
                let mut samples = ARBITRARY_VALUES.into_iter().map(|value| vec![value.to_owned()]).chain(absent);
                let admits = samples.any(|values| self.predicate.holds(&values) == Some(allows));
                admits == allows
            }
            Subject::Claim { .. } | Subject::Request => allows,
        }
    }
}
