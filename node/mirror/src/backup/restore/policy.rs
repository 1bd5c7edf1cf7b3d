//! Restores a bucket policy before the objects that it restricts.
//!
//! The policy could deny the restore itself. Until the end, the bucket therefore has an *interim* policy, whose `Deny`
//! statements exempt the restoring key. If it replaces a later policy, it also keeps that one's `Deny` statements, because
//! the objects may still have later ACLs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::key_names::{KeyNames, unknown_principal};
use crate::backup::entry::StoredBucket;
use crate::bucket::Reading;
use crate::error::Result;
use crate::job::Job;
use crate::principals::{self, elements};
use crate::settings::{POLICY, WEBSITE};

/// The policy of a bucket in a snapshot.
pub(super) struct Policy {
    /// The policy to restore; `None` if the bucket had none.
    wanted: Option<Value>,
    /// The policy as the source returned it, which can name keys that had already been deleted.
    original: Option<Value>,
    /// The text of `original`, with its spacing and order.
    original_text: Option<String>,
    key_names: KeyNames,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Before the objects. The grants are left out if possible, because each old version is current for a moment.
    Restrictions,
    /// After the objects, and before the website, which the grants limit.
    Interim,
    Final,
}

/// Why a bucket does not have the snapshot's policy.
pub(super) enum Obstacle {
    /// It has another one, which stays.
    Conflict,
    Rejection(String),
}

impl Policy {
    /// Returns `None` if the backup could not read the policy. `exported` is the bucket's entry in the configuration, whose
    /// policy omits deleted keys. A later key with the name of such a key must not get its permissions.
    pub(super) fn new(
        stored: &StoredBucket,
        exported: Option<&Option<String>>,
        new_ids: &BTreeMap<String, String>,
        key_names: KeyNames,
    ) -> Option<Policy> {
        let with_new_ids =
            |text: &String| (new_ids.iter()).fold(text.clone(), |text, (old_id, new_id)| text.replace(old_id, new_id));
        let parse = |text: &String| {
            serde_json::from_str::<Value>(&with_new_ids(text))
                .ok()
                .filter(Value::is_object)
        };
        let document = stored.settings.get(POLICY.query);
        let exported = exported.map(|text| text.as_ref().and_then(parse));
        let original = match document {
            Some(document) => Some(parse(&document.body).or_else(|| exported.clone().flatten())?),
            None => None,
        };
        // The export precedes the snapshot, so the policy can also have changed in between.
        let wanted = match (&original, exported) {
            (Some(original), Some(exported)) => {
                let deleted = absent_names(original, exported.as_ref());
                let is_same = !deleted.is_empty() && principals::remove(original.clone(), &deleted) == exported;
                if is_same { exported } else { Some(original.clone()) }
            }
            (original, _) => original.clone(),
        };
        let original_text = document.map(|document| with_new_ids(&document.body));
        Some(Policy {
            wanted,
            original,
            original_text,
            key_names,
        })
    }

    /// The text of a policy. An unchanged one keeps its original form, which programs may compare with their own.
    fn text_of(&self, policy: &Value) -> String {
        let is_same = |text: &String| serde_json::from_str::<Value>(text).is_ok_and(|parsed| parsed == *policy);
        self.original_text
            .clone()
            .filter(is_same)
            .unwrap_or_else(|| policy.to_string())
    }

    pub(super) fn has_denials(&self) -> bool {
        self.wanted
            .iter()
            .flat_map(statements)
            .any(|statement| is_denial(&statement))
    }

    /// Whether a bucket that blocks public policies might reject this one.
    pub(super) fn may_be_public(&self) -> bool {
        let is_public = |statement: Value| !is_denial(&statement) && statement["Principal"].to_string().contains('*');
        self.wanted.iter().flat_map(statements).any(is_public)
    }

    /// Whether a bucket's policy is this one, apart from keys that do not exist.
    fn is_final(&self, existing: Option<&Value>) -> bool {
        is_form_of(self.wanted.as_ref(), existing) || is_form_of(self.original.as_ref(), existing)
    }

    /// Whether the destination has this policy without an exemption for the restoring key.
    pub(super) async fn is_in_place(&self, job: &Job) -> Result<bool> {
        let existing = parse_reading(&job.destination.read(POLICY, None).await?);
        Ok(self.is_final(existing.as_ref()))
    }

    /// Whether the destination is known to have all `Deny` statements of this policy, even with the exemption.
    pub(super) async fn has_denials_in_place(&self, job: &Job) -> Result<bool> {
        let existing = parse_reading(&job.destination.read(POLICY, None).await?);
        let present = denials(existing.as_ref());
        let is_present = |policy: &Option<Value>| {
            let absent = policy.as_ref().map(|policy| absent_names(policy, existing.as_ref()));
            let forms = [policy.clone(), without(policy.clone(), &absent.unwrap_or_default())];
            (forms.iter()).any(|form| denials(form.as_ref()).iter().all(|denial| present.contains(denial)))
        };
        let exempting = interim(self.wanted.as_ref(), None, &job.destination.client.profile.access_key);
        Ok([&self.wanted, &self.original, &exempting].into_iter().any(is_present))
    }

    /// Gives the destination the policy of this stage. An interim policy replaces the final one only if the run overwrites.
    pub(super) async fn apply(&self, job: &Job, stage: Stage) -> Result<Option<Obstacle>> {
        let reading = job.destination.read(POLICY, None).await?;
        let existing: Option<Value> = match &reading {
            Reading::Present(..) | Reading::Absent => parse_reading(&reading),
            Reading::Unsupported | Reading::Denied(_) => {
                return Ok(self.wanted.as_ref().and(reading.obstacle()).map(Obstacle::Rejection));
            }
        };
        let overwrites = job.options().overwrite;
        let key = &job.destination.client.profile.access_key;
        let is_equal = existing == self.wanted || existing == self.original;
        if is_equal && overwrites && stage == Stage::Restrictions && self.has_denials() && !job.options().dry_run {
            // A rerun without its journal must read the objects again. If the policy also denies its own replacement, it
            // stays, and the restore proceeds as far as it allows.
            let exempting = interim(self.wanted.as_ref(), None, key);
            return self.write(job, exempting, existing).await.map(|_| None);
        }
        if is_equal || (self.is_final(existing.as_ref()) && !overwrites) {
            return Ok(None);
        }
        let complete = interim(self.wanted.as_ref(), None, key);
        let restrictions = complete.clone().and_then(only_denials);
        let is_own = existing.is_none()
            || is_form_of(complete.as_ref(), existing.as_ref())
            || is_form_of(restrictions.as_ref(), existing.as_ref());
        if !is_own && !overwrites {
            return Ok(Some(Obstacle::Conflict));
        }
        let policy = match stage {
            Stage::Final => self.wanted.clone(),
            _ if !is_own => interim(self.wanted.as_ref(), existing.as_ref(), key),
            Stage::Restrictions if job.destination.read(WEBSITE, None).await?.document().is_none() => restrictions,
            Stage::Restrictions | Stage::Interim => complete,
        };
        if job.options().dry_run && stage != Stage::Final {
            return Ok(None);
        }
        self.write(job, policy, existing).await
    }

    /// Writes a policy without the principals that the destination reports as unknown.
    async fn write(&self, job: &Job, policy: Option<Value>, existing: Option<Value>) -> Result<Option<Obstacle>> {
        let destination = &job.destination;
        let names = policy.as_ref().map(principals::names).unwrap_or_default();
        let mut unknown = self.key_names.stale(job, &names).await?;
        loop {
            let remaining = without(policy.clone(), &unknown);
            if remaining == existing || job.options().dry_run {
                break;
            }
            let call = match remaining {
                Some(policy) => destination.put(POLICY, None, self.text_of(&policy).into_bytes()),
                None => destination.remove(POLICY),
            };
            match destination.client.send(call).await {
                Ok(_) => break,
                Err(error) if !error.is_final_rejection() => return Err(error),
                Err(error) => match unknown_principal(&error).filter(|name| names.contains(name)) {
                    Some(name) if unknown.insert(name.clone()) => {}
                    Some(_) | None => return Ok(Some(Obstacle::Rejection(error.to_string()))),
                },
            }
        }
        let bucket = &destination.name;
        for name in unknown {
            let note = format!(
                "The snapshot's key or role {name:?} does not exist, so the policy of {bucket} grants it nothing."
            );
            job.session.note(&note);
        }
        if policy == self.wanted && policy.is_some() {
            job.session.count(|counts| counts.settings += 1);
        } else if self.wanted.is_none() && policy.is_none() {
            let note = format!("The policy setting of {bucket} is removed, because the snapshot has none.");
            job.session.note(&note);
        }
        Ok(None)
    }
}

fn parse_reading(reading: &Reading) -> Option<Value> {
    let Reading::Present(reply, _) = reading else {
        return None;
    };
    serde_json::from_slice(&reply.body).ok()
}

/// Whether a bucket's policy is this one without some of its principals.
fn is_form_of(policy: Option<&Value>, existing: Option<&Value>) -> bool {
    let absent = policy.map(|policy| absent_names(policy, existing));
    existing.is_some() && without(policy.cloned(), &absent.unwrap_or_default()).as_ref() == existing
}

/// The `Deny` statements of a policy, without their IDs.
fn denials(policy: Option<&Value>) -> Vec<Value> {
    let all = policy.into_iter().flat_map(statements);
    all.filter(is_denial).map(unnamed).collect()
}

fn statements(policy: &Value) -> Vec<Value> {
    let mut statements = elements(&policy["Statement"]);
    statements.retain(Value::is_object);
    statements
}

fn is_denial(statement: &Value) -> bool {
    statement["Effect"] == "Deny"
}

fn only_denials(mut policy: Value) -> Option<Value> {
    let denials: Vec<Value> = statements(&policy).into_iter().filter(is_denial).collect();
    let has_denials = !denials.is_empty();
    policy["Statement"] = denials.into();
    has_denials.then_some(policy)
}

/// The principals of a policy that another one does not have.
fn absent_names(policy: &Value, other: Option<&Value>) -> BTreeSet<String> {
    &principals::names(policy) - &other.map(principals::names).unwrap_or_default()
}

/// The values of a condition key under an operator. Both names are added if they are missing.
fn condition<'a>(statement: &'a mut Value, operator: &str, key: &str) -> &'a mut Value {
    let values = &mut statement["Condition"][operator];
    // The names of keys are not case-sensitive.
    let mut names = values.as_object().into_iter().flat_map(|fields| fields.keys());
    let name = names.find(|name| name.eq_ignore_ascii_case(key)).cloned();
    &mut values[name.as_deref().unwrap_or(key)]
}

/// A copy of a statement without its ID, which must be unique.
fn unnamed(mut statement: Value) -> Value {
    statement.as_object_mut().map(|fields| fields.remove("Sid"));
    statement
}

/// The wanted statements and the denials of a later policy, none of which denies this key.
fn interim(wanted: Option<&Value>, later: Option<&Value>, key: &str) -> Option<Value> {
    let exempt = |mut statement: Value| {
        if is_denial(&statement) {
            let ids = condition(&mut statement, "StringNotEquals", "aws:userid");
            let others = elements(ids).into_iter().filter(|id| id != key);
            *ids = others.chain([key.into()]).collect();
        }
        statement
    };
    let mut all: Vec<Value> = wanted.into_iter().flat_map(statements).map(exempt).collect();
    for denial in later.into_iter().flat_map(statements).filter(is_denial) {
        let denial = unnamed(exempt(denial));
        if !all.iter().cloned().map(unnamed).any(|statement| statement == denial) {
            all.push(denial);
        }
    }
    let mut policy = wanted.or(later.filter(|_| !all.is_empty()))?.clone();
    if all.iter().any(is_denial) {
        policy["Statement"] = all.into();
    }
    Some(policy)
}

/// A policy that does not have these keys as principals; `None` if no statement remains. A `Deny` names them in a condition
/// instead, so that it still applies if they are imported later.
fn without(policy: Option<Value>, names: &BTreeSet<String>) -> Option<Value> {
    let mut policy = policy?;
    if names.is_empty() {
        return Some(policy);
    }
    let mut all = statements(&policy);
    for statement in statements(&policy) {
        let denied = &principals::names(&json!({ "Statement": statement })) & names;
        if !is_denial(&statement) || statement["Principal"].is_null() || denied.is_empty() {
            continue;
        }
        let mut denial = unnamed(statement);
        denial["Principal"] = "*".into();
        // An operator can have each key only once.
        for operator in ["StringEquals", "StringLike", "StringEqualsIgnoreCase"] {
            let values = condition(&mut denial, operator, "aws:username");
            if values.is_null() {
                *values = json!(denied);
                all.push(denial);
                break;
            }
        }
    }
    policy["Statement"] = all.into();
    principals::remove(policy, names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(effect: &str, key: &str) -> Value {
        json!({"Effect": effect, "Principal": {"AWS": key}})
    }

    #[test]
    fn interim_policy_keeps_all_denials_and_is_stable() {
        let wanted = json!({"Statement": [statement("Allow", "anna"), statement("Deny", "ben")]});
        let later = json!({"Statement": [statement("Allow", "eve"), statement("Deny", "anna")]});
        let first = interim(Some(&wanted), Some(&later), "restore").unwrap();
        let exemption = json!({"StringNotEquals": {"aws:userid": ["restore"]}});
        let conditions: Vec<Value> = statements(&first)
            .iter()
            .map(|found| found["Condition"].clone())
            .collect();
        assert_eq!(conditions, [Value::Null, exemption.clone(), exemption]);
        assert_eq!(interim(Some(&wanted), Some(&first), "restore"), Some(first));
        assert_eq!(
            interim(None, Some(&json!({"Statement": statement("Allow", "eve")})), "restore"),
            None
        );
    }

    #[test]
    fn unknown_key_loses_its_grant_and_keeps_its_denial() {
        let policy = json!({"Statement": [statement("Allow", "old"), statement("Deny", "old")]});
        let expected = json!({"Statement": [
            {"Effect": "Deny", "Principal": "*", "Condition": {"StringEquals": {"aws:username": ["old"]}}},
        ]});
        assert_eq!(without(Some(policy), &["old".to_owned()].into()), Some(expected));
    }
}
