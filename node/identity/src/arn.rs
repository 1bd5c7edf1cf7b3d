//! The ARNs of users, groups, roles, policies and providers. As in bucket policies, the account of an ARN is ignored.

use crate::IdentityError;

/// The ARN of the user with this name or ID.
pub(crate) fn of_user(name: &str) -> String {
    format!("arn:aws:iam:::user/{name}")
}

/// The ARN of a group.
pub(crate) fn of_group(name: &str) -> String {
    format!("arn:aws:iam:::group/{name}")
}

/// The ARN of a role.
pub fn of_role(name: &str) -> String {
    format!("arn:aws:iam:::role/{name}")
}

/// The ARN of a named policy.
pub(crate) fn of_policy(name: &str) -> String {
    format!("arn:aws:iam:::policy/{name}")
}

/// The name in the ARN of a policy. The account `aws` is rejected, because a local policy with the name of one of AWS's can
/// allow much more.
pub(crate) fn policy_name(arn: &str) -> Result<&str, IdentityError> {
    match split(arn).and_then(|(account, resource)| Some((account, resource.strip_prefix("policy/")?))) {
        Some(("aws", _)) => Err(IdentityError::NotFound(
            "the managed policies of AWS do not exist here; create a policy, and use arn:aws:iam:::policy/NAME"
                .to_owned(),
        )),
        Some((_, name)) => Ok(name),
        None => Err(IdentityError::Invalid("PolicyArn must have the form arn:aws:iam:::policy/NAME.".to_owned())),
    }
}

/// The ARN of the provider with this issuer.
pub fn of_provider(issuer: &str) -> String {
    format!("arn:aws:iam:::oidc-provider/{}", issuer_name(issuer))
}

/// The name of an issuer in ARNs and condition keys: its URL without the scheme and without a final slash.
pub fn issuer_name(issuer: &str) -> &str {
    let without_scheme = ["https://", "http://"].iter().find_map(|scheme| issuer.strip_prefix(scheme));
    without_scheme.unwrap_or(issuer).trim_end_matches('/')
}

/// The name of the role that an ARN or a plain name refers to. The path of an ARN is ignored.
pub(crate) fn role_name(reference: &str) -> Option<&str> {
    if !reference.starts_with("arn:") {
        return Some(reference);
    }
    let (_, resource) = split(reference)?;
    resource.strip_prefix("role/")?.rsplit('/').next()
}

/// The [`issuer_name`] in the ARN of a provider.
pub(crate) fn provider_issuer(arn: &str) -> Option<&str> {
    let (_, resource) = split(arn)?;
    resource.strip_prefix("oidc-provider/").map(issuer_name)
}

/// The ID or name of the key in `KEY`, `arn:aws:iam::ACCOUNT:user/KEY` or `arn:aws:iam::KEY:root`.
pub(crate) fn key_reference(principal: &str) -> Option<&str> {
    if !principal.starts_with("arn:") {
        return Some(principal);
    }
    match split(principal)? {
        (account, "root") => Some(account),
        (_, resource) => resource.strip_prefix("user/"),
    }
}

/// The account and the resource of an IAM ARN.
fn split(arn: &str) -> Option<(&str, &str)> {
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    match parts[..] {
        ["arn", _, "iam", _, account, resource] => Some((account, resource)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_and_path_of_a_role_are_ignored() {
        for reference in ["ci", "arn:aws:iam:::role/ci", "arn:aws:iam::123456789012:role/team/ci"] {
            assert_eq!(role_name(reference), Some("ci"));
        }
        for reference in ["arn:aws:iam:::user/ci", "arn:aws:s3:::role/ci", "arn:"] {
            assert_eq!(role_name(reference), None);
        }
    }

    #[test]
    fn provider_arn_keeps_the_port_and_the_path() {
        let arn = of_provider("http://localhost:8080/realms/main/");
        assert_eq!(arn, "arn:aws:iam:::oidc-provider/localhost:8080/realms/main");
        assert_eq!(provider_issuer(&arn), Some("localhost:8080/realms/main"));
    }
}
