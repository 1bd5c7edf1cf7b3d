//! Trust policies: which access keys and web identities may assume a role. They use the JSON format of AWS.
//!
//! As in bucket policies, anything unsupported is rejected, because an ignored condition would open the role.

mod parse;
mod public_issuers;
mod review;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use trellis_s3api::access::predicate::Predicate;

use crate::error::{Denial, DenialKind};
use crate::jwt::{self, Claims};

/// A parsed trust policy.
#[derive(Debug)]
pub(crate) struct TrustPolicy {
    statements: Vec<Statement>,
}

#[derive(Debug)]
struct Statement {
    /// The position and the `Sid`, for messages.
    label: String,
    allows: bool,
    principals: Vec<Principal>,
    covers_keys: bool,
    covers_web_identities: bool,
    conditions: Vec<Condition>,
}

#[derive(Debug, PartialEq, Eq)]
enum Principal {
    /// `*`. An `Allow` applies to all access keys, and a `Deny` also to all web identities.
    Everyone,
    /// An access key, by the ID or the name in the policy.
    Key(String),
    /// The web identities of the provider with this [issuer name](crate::arn::issuer_name).
    Provider(String),
}

#[derive(Debug)]
struct Condition {
    operator: String,
    /// The key as the policy spells it.
    key: String,
    subject: Subject,
    values: Vec<String>,
    predicate: Predicate,
}

/// What a condition tests.
#[derive(Debug, PartialEq, Eq)]
enum Subject {
    /// A claim of the tokens of one issuer.
    Claim { issuer: String, name: String },
    /// A property of the request, such as `aws:SourceIp`.
    Request,
}

/// Who wants to assume a role.
#[derive(Clone, Copy)]
pub(crate) enum Applicant<'a> {
    Key {
        id: &'a str,
        /// The ID of each key that the policy names, from when the policy was set.
        trusted_keys: &'a BTreeMap<String, String>,
    },
    WebIdentity {
        /// The [issuer name](crate::arn::issuer_name) of the provider.
        issuer: &'a str,
        /// The verified claims, with only the registered audiences.
        claims: &'a Claims,
    },
}

/// Validates a trust policy, and returns the IDs and names by which it refers to access keys.
pub fn trusted_keys(text: &str) -> Result<Vec<String>, String> {
    let policy = TrustPolicy::parse(text)?;
    let principals = policy.statements.into_iter().flat_map(|statement| statement.principals);
    let keys = principals.filter_map(|principal| match principal {
        Principal::Key(reference) => Some(reference),
        Principal::Everyone | Principal::Provider(_) => None,
    });
    Ok(keys.collect())
}

impl TrustPolicy {
    pub(crate) fn parse(text: &str) -> Result<TrustPolicy, String> {
        let statements = parse::statements(text)?;
        for statement in &statements {
            public_issuers::check(statement).map_err(|problem| format!("{}: {problem}", statement.label))?;
        }
        Ok(TrustPolicy { statements })
    }

    /// Returns the statement that allows the applicant to assume the role, or the reason why none does. `request` has
    /// the values of the condition keys other than claims.
    pub(crate) fn evaluate(&self, applicant: Applicant<'_>, request: &[(String, String)]) -> Result<&str, Denial> {
        self.check_denials(applicant, request)?;
        let mut allowing = None;
        let mut failures = Vec::new();
        let mut kind = DenialKind::TrustPolicy;
        for statement in self.statements.iter().filter(|statement| statement.allows && statement.names(applicant)) {
            let label = statement.label.as_str();
            match statement.failed_condition(applicant, request, verified_values)? {
                None => allowing = allowing.or(Some(label)),
                Some(failure) => {
                    // The user can remedy this cause, so it takes precedence.
                    if failure.kind == DenialKind::UnverifiedEmail {
                        kind = failure.kind;
                    }
                    failures.push(format!("{label}: {failure}"));
                }
            }
        }
        if let Some(label) = allowing {
            return Ok(label);
        }
        Err(kind.because(match (failures.is_empty(), applicant) {
            (false, _) => format!("the conditions of the trust policy are not met: {}", failures.join("; ")),
            (true, Applicant::Key { id, .. }) => {
                format!("no statement of the trust policy allows sts:AssumeRole to the access key {id}")
            }
            (true, Applicant::WebIdentity { issuer, .. }) => format!(
                "no statement of the trust policy allows sts:AssumeRoleWithWebIdentity to {}",
                crate::arn::of_provider(issuer)
            ),
        }))
    }

    /// Fails if a `Deny` applies to the applicant, by its verified claims or by the plain claims of its token.
    pub(crate) fn check_denials(&self, applicant: Applicant<'_>, request: &[(String, String)]) -> Result<(), Denial> {
        for statement in self.statements.iter().filter(|statement| !statement.allows && statement.names(applicant)) {
            let readers: [ClaimReader; 3] = [verified_values, jwt::nested_values, jwt::claim_values];
            for reader in readers {
                if statement.failed_condition(applicant, request, reader)?.is_none() {
                    let reason = format!("{} of the trust policy denies the request", statement.label);
                    return Err(DenialKind::TrustPolicy.because(reason));
                }
            }
        }
        Ok(())
    }

    /// The claims of an issuer that the conditions test.
    pub(crate) fn claims_of(&self, expected: &str) -> Vec<String> {
        let conditions = self.statements.iter().flat_map(|statement| &statement.conditions);
        let names = conditions.filter_map(|condition| match &condition.subject {
            Subject::Claim { issuer, name } if issuer == expected => Some(name.clone()),
            Subject::Claim { .. } | Subject::Request => None,
        });
        names.collect()
    }
}

/// Returns the values of the claim with a name.
type ClaimReader = fn(&Claims, &str) -> Vec<String>;

fn verified_values(claims: &Claims, name: &str) -> Vec<String> {
    if jwt::is_unverified(claims, name) { Vec::new() } else { jwt::nested_values(claims, name) }
}

impl Statement {
    fn names(&self, applicant: Applicant<'_>) -> bool {
        self.principals.iter().any(|principal| match (principal, applicant) {
            (Principal::Everyone, Applicant::Key { .. }) => self.covers_keys,
            (Principal::Everyone, Applicant::WebIdentity { .. }) => self.covers_web_identities && !self.allows,
            (Principal::Key(reference), Applicant::Key { id, trusted_keys }) => {
                self.covers_keys && trusted_keys.get(reference).is_some_and(|trusted| trusted == id)
            }
            (Principal::Provider(trusted), Applicant::WebIdentity { issuer, .. }) => {
                self.covers_web_identities && trusted == issuer
            }
            (Principal::Key(_), Applicant::WebIdentity { .. }) | (Principal::Provider(_), Applicant::Key { .. }) => {
                false
            }
        })
    }

    /// Describes the first condition that does not hold. Fails if one is too costly to evaluate.
    fn failed_condition(
        &self,
        applicant: Applicant<'_>,
        request: &[(String, String)],
        reader: ClaimReader,
    ) -> Result<Option<Denial>, Denial> {
        for condition in &self.conditions {
            if let (Subject::Claim { name, .. }, Applicant::WebIdentity { claims, .. }) =
                (&condition.subject, applicant)
                && self.allows
                && jwt::is_unverified(claims, name)
            {
                return Ok(Some(DenialKind::UnverifiedEmail.because(jwt::UNVERIFIED_EMAIL)));
            }
            let values = condition.actual_values(applicant, request, reader);
            let holds = condition.predicate.holds(&values);
            if !holds.ok_or_else(|| DenialKind::Other.because("the request exceeds the limits of policy evaluation"))? {
                let actual = match values.is_empty() {
                    true => "it is absent".to_owned(),
                    // The external ID is a shared secret in some deployments.
                    false if condition.key.eq_ignore_ascii_case(parse::EXTERNAL_ID) => "it differs".to_owned(),
                    false => format!("it is {}", jwt::quoted(&values.join(", "))),
                };
                let reason = format!("{} fails for {}: {actual}", condition.operator, condition.key);
                return Ok(Some(DenialKind::TrustPolicy.because(reason)));
            }
        }
        Ok(None)
    }
}

impl Condition {
    fn actual_values(
        &self,
        applicant: Applicant<'_>,
        request: &[(String, String)],
        reader: ClaimReader,
    ) -> Vec<String> {
        match (&self.subject, applicant) {
            (Subject::Claim { issuer: expected, name }, Applicant::WebIdentity { issuer, claims })
                if expected == issuer =>
            {
                reader(claims, name)
            }
            (Subject::Claim { .. }, _) => Vec::new(),
            (Subject::Request, _) => {
                let values = request.iter().filter(|(key, _)| key.eq_ignore_ascii_case(&self.key));
                values.map(|(_, value)| value.clone()).collect()
            }
        }
    }
}
