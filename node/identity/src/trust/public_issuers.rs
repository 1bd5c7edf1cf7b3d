//! The rule for issuers from which anyone can get a token, with any audience.
//!
//! A statement that trusts such an issuer must pin a repository or its owner. Otherwise every user of the service could
//! assume the role.

use super::{Condition, Principal, Statement, Subject};

struct PublicIssuer {
    name: &'static str,
    /// The claims that identify a repository or its owner.
    claims: &'static [&'static str],
    /// The starts of a subject that are followed by a repository or its owner.
    subject_prefixes: &'static [&'static str],
    example: &'static str,
}

const PUBLIC_ISSUERS: [PublicIssuer; 2] = [
    PublicIssuer {
        name: "token.actions.githubusercontent.com",
        claims: &["repository", "repository_id", "repository_owner", "repository_owner_id"],
        subject_prefixes: &["repo:", "repository_id:", "repository_owner:", "repository_owner_id:"],
        example: "repo:OWNER/REPOSITORY:*",
    },
    PublicIssuer {
        name: "gitlab.com",
        claims: &["namespace_id", "namespace_path", "project_id", "project_path"],
        subject_prefixes: &["project_path:", "project_id:"],
        example: "project_path:GROUP/PROJECT:*",
    },
];

/// The operators that hold only if the claim is present and matches.
const PINNING_OPERATORS: [&str; 3] = ["StringEquals", "StringEqualsIgnoreCase", "StringLike"];

pub(super) fn check(statement: &Statement) -> Result<(), String> {
    let is_trusted = |issuer: &&PublicIssuer| {
        let mut principals = statement.principals.iter();
        principals.any(|principal| matches!(principal, Principal::Provider(name) if name == issuer.name))
    };
    let is_open = |issuer: &&PublicIssuer| !statement.conditions.iter().any(|condition| issuer.is_pinned_by(condition));
    match PUBLIC_ISSUERS.iter().filter(is_trusted).find(is_open) {
        Some(PublicIssuer { name, example, .. }) if statement.allows && statement.covers_web_identities => {
            Err(format!(
                "anyone can get a token from {name}, so a condition must name the repository or its owner, such as \
             \"StringLike\": {{\"{name}:sub\": \"{example}\"}}"
            ))
        }
        Some(_) | None => Ok(()),
    }
}

impl PublicIssuer {
    fn is_pinned_by(&self, condition: &Condition) -> bool {
        let Subject::Claim { issuer, name } = &condition.subject else {
            return false;
        };
        let pins = |value: &String| match name.as_str() {
            "sub" => (self.subject_prefixes.iter())
                .any(|prefix| value.strip_prefix(prefix).is_some_and(starts_with_full_name)),
            name => self.claims.contains(&name) && starts_with_full_name(value),
        };
        let operator = condition.operator.trim_start_matches("ForAnyValue:");
        issuer == self.name && PINNING_OPERATORS.contains(&operator) && condition.values.iter().all(pins)
    }
}

/// Whether the first name in a pattern has no wildcard. `acme*` would also match `acme-attacker`.
fn starts_with_full_name(pattern: &str) -> bool {
    let name = pattern.split(['/', ':']).next().unwrap_or_default();
    !name.is_empty() && !name.contains(['*', '?'])
}
