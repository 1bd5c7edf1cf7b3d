//! Finds statements that protect less than they appear to.

use super::{Effect, Policy, Principal, Selection, Statement};
use crate::access::actions;
use crate::access::pattern::Pattern;

impl Policy {
    /// Describes each condition that compares a count with a fraction, or text with an unquoted number such as
    /// `2024.10`. A new policy with such a condition is rejected, but a stored policy still applies.
    pub(crate) fn ambiguous_numbers(&self) -> impl Iterator<Item = String> {
        self.statements.iter().flat_map(|statement| {
            statement.conditions.iter().filter_map(|condition| {
                let problem = match &condition.ambiguous_number {
                    Some(number) => format!("is compared as text, but {number} is a number; write \"{number}\""),
                    None if condition.has_fractional_count => {
                        "must be compared with an integer; write it without a decimal point or separators, such as 1095"
                            .to_owned()
                    }
                    None => return None,
                };
                Some(format!("{}: Condition: {} {problem}", statement.label, condition.key()))
            })
        })
    }

    /// Describes each `Deny` that a request with a version ID can bypass in a bucket with versioning.
    pub(crate) fn denials_without_versions(&self) -> impl Iterator<Item = String> {
        self.denials().filter_map(|denial| {
            let can_be_bypassed = |action: &&'static str| {
                let version_action = actions::for_version(action);
                let prevents_bypass = |other: &Statement| other.covers(version_action) && other.applies_whenever(denial);
                !denial.covers(version_action) && !self.denials().any(prevents_bypass)
            };
            let bypassable: Vec<&'static str> = denial.actions.iter().copied().filter(can_be_bypassed).collect();
            let missing: Vec<&str> = bypassable.iter().copied().map(actions::for_version).collect();
            (!bypassable.is_empty()).then(|| {
                format!(
                    "{} denies s3:{} but not s3:{}. With versioning, a request bypasses this Deny by naming a version ID, \
                     including \"null\"; add the version actions to the statement",
                    denial.label,
                    bypassable.join(", s3:"),
                    missing.join(", s3:")
                )
            })
        })
    }

    fn denials(&self) -> impl Iterator<Item = &Statement> {
        self.statements.iter().filter(|statement| statement.effect == Effect::Deny)
    }
}

impl Statement {
    /// Whether this statement is certain to match all principals, resources and conditions that `other` matches.
    fn applies_whenever(&self, other: &Statement) -> bool {
        let is_for_all = !self.principals.negated && self.principals.items.contains(&Principal::AllUsers);
        (is_for_all || self.principals.includes(&other.principals, Principal::eq))
            && self.resources.includes(&other.resources, Pattern::includes)
            && self.conditions.iter().all(|condition| other.conditions.contains(condition))
    }
}

impl<T: PartialEq> Selection<T> {
    fn includes(&self, other: &Selection<T>, includes: fn(&T, &T) -> bool) -> bool {
        let is_included = |item: &T| self.items.iter().any(|selected| includes(selected, item));
        self == other || (!self.negated && !other.negated && other.items.iter().all(is_included))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::bucket::BucketName;

    fn parse(statements: &str) -> Policy {
        let text = format!(r#"{{"Version": "2012-10-17", "Statement": {statements}}}"#);
        Policy::parse(&text, &BucketName::parse("bucket").unwrap()).unwrap()
    }

    fn deny(principal: &str, action: &str, objects: &str) -> Value {
        json!({"Effect": "Deny", "Principal": {"AWS": principal}, "Action": format!("s3:{action}"),
            "Resource": format!("arn:aws:s3:::bucket/{objects}")})
    }

    #[test]
    fn a_deny_is_reported_unless_its_version_action_is_denied_as_widely() {
        let plain = deny("app", "DeleteObject", "payroll/*");
        let mut conditional = deny("*", "DeleteObjectVersion", "*");
        conditional["Condition"] = json!({"Bool": {"aws:SecureTransport": "false"}});
        for (statements, expected) in [
            (json!([plain]), 1),
            (json!([deny("app", "GetObject", "*"), deny("*", "PutObjectAcl", "*")]), 2),
            (json!([deny("app", "DeleteObject*", "*")]), 0),
            (json!([deny("app", "PutObject", "*")]), 0),
            (json!([deny("app", "DeleteObjectAnnotation", "*")]), 0),
            (json!([plain, deny("app", "DeleteObjectVersion", "payroll/*")]), 0),
            (json!([plain, deny("*", "DeleteObjectVersion", "*")]), 0),
            (json!([plain, deny("other", "DeleteObjectVersion", "*")]), 1),
            (json!([plain, deny("app", "DeleteObjectVersion", "payroll/2026/*")]), 1),
            (json!([plain, conditional]), 1),
        ] {
            let actual = parse(&statements.to_string()).denials_without_versions().count();
            assert_eq!(actual, expected, "{statements}");
        }
    }

    #[test]
    fn an_unquoted_number_is_compared_as_written_and_rejected_in_a_new_policy() {
        let policy = |operator: &str, key: &str, value: &str| {
            parse(&format!(
                r#"{{"Effect": "Deny", "Principal": "*", "Action": "s3:ListBucket", "Resource": "*",
                    "Condition": {{"{operator}": {{"{key}": {value}}}}}}}"#
            ))
        };
        let prefix = |value| policy("StringEquals", "s3:prefix", value);
        let mut stored = prefix("2024.10");
        let error = stored.check_conditions().unwrap_err().to_string();
        assert!(error.contains(r#"write "2024.10""#), "{error}");
        stored.statements[0].conditions[0].ambiguous_number = None;
        assert!(stored.statements[0].conditions == prefix(r#""2024.10""#).statements[0].conditions);
        for exact in ["2024", "2024.1", r#"["2024.10", 7]"#] {
            assert!(prefix(exact).check_conditions().is_ok(), "{exact}");
        }
        let time = policy("DateLessThan", "aws:EpochTime", "1.7e9");
        assert!(time.check_conditions().is_ok());
    }

    #[test]
    fn a_new_policy_must_compare_counts_with_integers() {
        let days = "s3:object-lock-remaining-retention-days";
        for (key, value, is_valid) in [
            (days, "1095", true),
            (days, r#"["30", 1095]"#, true),
            (days, r#""1.095""#, false),
            (days, r#""1.000""#, false),
            (days, "1.000", false),
            (days, r#"["30", "1e3"]"#, false),
            ("s3:signatureAge", r#""600.000""#, false),
            ("s3:TlsVersion", "1.2", true),
        ] {
            let policy = parse(&format!(
                r#"{{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObjectRetention", "Resource": "*",
                    "Condition": {{"NumericLessThan": {{"{key}": {value}}}}}}}"#
            ));
            assert_eq!(policy.check_conditions().is_ok(), is_valid, "{key}: {value}");
        }
    }
}
