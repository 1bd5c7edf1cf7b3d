//! Policies in the JSON format of AWS: parsing and evaluation.
//!
//! Anything unsupported is rejected, with its location and the reason. Otherwise an ignored condition could open a
//! bucket, and a misspelt `Deny` would deny nothing.

pub(crate) mod denials;
pub(crate) mod identity;
mod parse;
mod review;
mod sessions;
mod survey;

use std::collections::BTreeSet;

use super::budget::Meter;
use super::condition::Condition;
use super::facts::{Facts, Key, SESSION_NAME, Source};
use super::pattern::{Case, Pattern};
use crate::bucket::{BucketName, Caller};
use crate::tags::Tags;

/// The maximum size of a policy document.
pub(crate) const POLICY_MAX_BYTES: usize = 20 << 10;

/// The versions of the policy language.
const VERSIONS: [&str; 2] = [VARIABLES_SINCE, "2008-10-17"];
pub(super) const VARIABLES_SINCE: &str = "2012-10-17";

/// A parsed policy.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Policy {
    statements: Vec<Statement>,
}

/// The location of an error in a policy, and its reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct PolicyError(String);

#[derive(Debug, Clone, PartialEq)]
struct Statement {
    /// The statement's position and `Sid`, for errors and logs.
    label: String,
    effect: Effect,
    principals: Selection<Principal>,
    /// The actions that the statement covers, in alphabetical order and without `s3:`.
    actions: Vec<&'static str>,
    resources: Selection<Pattern>,
    conditions: Vec<Condition>,
    needs: Needs,
}

/// The data that must be fetched before a statement can be evaluated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Needs {
    /// The tags of the stored object.
    pub(crate) existing_tags: bool,
    /// The tags that the request sets.
    pub(crate) request_tags: bool,
    /// The retention or the legal hold that the request sets.
    pub(crate) request_lock: bool,
    /// The name of the access key.
    pub(crate) caller_name: bool,
    /// The headers and tags of the multipart upload that a part belongs to.
    pub(crate) upload: bool,
    /// A value that can differ between the sessions of one role.
    pub(crate) session: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Allow,
    Deny,
}

/// The items that an element includes or, for `NotPrincipal` and `NotResource`, excludes.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Selection<T> {
    items: Vec<T>,
    negated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Principal {
    AllUsers,
    /// An access key or a role.
    Key(String),
    /// The sessions of a role that have this name.
    Session {
        role: String,
        name: String,
    },
}

/// The principal, action and resource that a policy is evaluated for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PolicyQuery<'d> {
    pub(crate) caller: &'d Caller,
    /// The action, without `s3:`.
    pub(crate) action: &'static str,
    pub(crate) bucket: &'d BucketName,
    /// The object, if the action is on one.
    pub(crate) key: Option<&'d str>,
}

/// The result of evaluating a policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PolicyDecision<'p> {
    /// A statement denies the request, which overrides any that allow it.
    Denied(&'p str),
    /// A statement allows the request, and none denies it.
    Allowed(&'p str),
    /// No statement applies to the request.
    NotApplicable,
    /// The evaluation exceeded a limit, so a denial cannot be ruled out.
    LimitExceeded,
}

impl Policy {
    /// Parses the policy of a bucket.
    pub(crate) fn parse(text: &str, bucket: &BucketName) -> Result<Policy, PolicyError> {
        let json = parse::read_document(text).map_err(PolicyError)?;
        let policy = parse::parse_policy(&json, bucket).map_err(PolicyError)?;
        parse::check_variables(text).map_err(PolicyError)?;
        Ok(policy)
    }

    /// Rejects a new policy that has an ambiguous number or, as AWS does, a condition key that exists for none of the
    /// actions of its statement. A stored policy is not checked; there, such a key counts as absent from the request.
    pub(crate) fn check_conditions(&self) -> Result<(), PolicyError> {
        if let Some(problem) = self.ambiguous_numbers().next() {
            return Err(PolicyError(problem));
        }
        for statement in &self.statements {
            for key in statement.conditions.iter().map(Condition::key) {
                let protects_by_tag = statement.effect == Effect::Deny && matches!(key, Key::ExistingTag(_));
                if !protects_by_tag && !statement.actions.iter().any(|action| key.exists_for(action)) {
                    return Err(PolicyError(format!(
                        "{}: Condition: {key} does not apply to any action of the statement; it applies to s3:{}",
                        statement.label,
                        key.actions().join(", s3:")
                    )));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn evaluate(&self, query: &PolicyQuery<'_>, facts: &dyn Facts) -> PolicyDecision<'_> {
        let meter = Meter::new(facts);
        let resource = query.resource();
        evaluate_statements(&mut self.statements.iter(), query.caller, query.action, &resource, &meter)
    }

    /// Whether a statement depends on the data that `need` selects. With an `action`, only the statements that cover
    /// that action count.
    pub(crate) fn needs(&self, action: Option<&str>, need: fn(Needs) -> bool) -> bool {
        let mut statements = self.statements.iter().filter(|statement| need(statement.needs));
        statements.any(|statement| action.is_none_or(|action| statement.covers(action)))
    }

    /// Whether the caller is certain to get the same decision for all objects whose `BUCKET/KEY` begins with `prefix`.
    /// `has_grant` means that the caller has the permission even without the policy, so only denials affect it.
    pub(crate) fn is_uniform(&self, caller: &Caller, action: &str, prefix: &str, has_grant: bool) -> bool {
        let is_relevant = |statement: &&Statement| {
            (statement.effect == Effect::Deny || !has_grant)
                && statement.covers(action)
                && statement.principals.selects(|principal| principal.matches(caller))
        };
        self.statements.iter().filter(is_relevant).all(|statement| {
            let mut resources = statement.resources.items.iter();
            !statement.needs.existing_tags && resources.all(|pattern| pattern.is_uniform_from(prefix))
        })
    }

    /// Whether a statement covers this action.
    pub(crate) fn covers(&self, action: &str) -> bool {
        self.statements.iter().any(|statement| statement.covers(action))
    }

    /// Whether a statement allows the caller this action on some resource, under some condition.
    pub(crate) fn may_allow(&self, caller: &Caller, action: &str) -> bool {
        self.statements.iter().any(|statement| {
            statement.effect == Effect::Allow
                && statement.covers(action)
                && statement.principals.selects(|principal| principal.matches(caller))
        })
    }

    /// Whether two anonymous reads of the same URL can get different decisions, for example by their address or their
    /// time.
    pub(crate) fn distinguishes_anonymous_readers(&self) -> bool {
        let is_fixed_by_url = |key: &Key| {
            matches!(key, Key::ExistingTag(_))
                || key.needs_signature()
                || matches!(key.source(), Some(Source::Tls | Source::CallerKind | Source::Never))
        };
        self.statements.iter().any(|statement| {
            (statement.covers("GetObject") || statement.covers("GetObjectVersion"))
                && statement.principals.selects(|principal| principal.matches(&Caller::Anonymous))
                && !statement.keys().all(is_fixed_by_url)
        })
    }

    /// The buckets that the policy's conditions name as the source of a copy.
    pub(crate) fn source_buckets(&self) -> BTreeSet<&str> {
        let conditions = self.statements.iter().flat_map(|statement| &statement.conditions);
        conditions.flat_map(Condition::source_buckets).collect()
    }

    /// Whether the policy is public by the rules of AWS: it allows an action to all principals, without restricting it
    /// to specific networks or keys.
    pub(crate) fn is_public(&self) -> bool {
        self.statements.iter().any(|statement| {
            statement.effect == Effect::Allow
                && statement.principals.items.contains(&Principal::AllUsers)
                && !statement.conditions.iter().any(Condition::is_narrow)
        })
    }

    /// Replaces the names of access keys with their IDs.
    pub(crate) fn resolve(&mut self, names: &Tags) {
        let principals = self.statements.iter_mut().flat_map(|statement| &mut statement.principals.items);
        for principal in principals {
            if let Principal::Key(key) | Principal::Session { role: key, .. } = principal
                && let Some(id) = names.get(key)
            {
                id.clone_into(key);
            }
        }
    }

    /// The access keys that the policy names.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        let principals = self.statements.iter().flat_map(|statement| &statement.principals.items);
        principals.filter_map(|principal| match principal {
            Principal::AllUsers => None,
            Principal::Key(key) | Principal::Session { role: key, .. } => Some(key.as_str()),
        })
    }
}

/// Evaluates the statements of one policy.
fn evaluate_statements<'p>(
    statements: &mut dyn Iterator<Item = &'p Statement>,
    caller: &Caller,
    action: &'static str,
    resource: &str,
    meter: &Meter<'_>,
) -> PolicyDecision<'p> {
    let mut decision = PolicyDecision::NotApplicable;
    for (index, statement) in statements.enumerate() {
        let is_redundant = matches!(decision, PolicyDecision::Allowed(_)) && statement.effect == Effect::Allow;
        let applies = !is_redundant && statement.applies(index, caller, action, resource, meter);
        match statement.effect {
            Effect::Deny | Effect::Allow if meter.is_exceeded() => return PolicyDecision::LimitExceeded,
            Effect::Deny if applies => return PolicyDecision::Denied(&statement.label),
            Effect::Allow if applies => decision = PolicyDecision::Allowed(&statement.label),
            Effect::Deny | Effect::Allow => {}
        }
    }
    decision
}

impl Statement {
    fn covers(&self, action: &str) -> bool {
        self.actions.binary_search(&action).is_ok()
    }

    /// The condition keys that the statement depends on, including those in policy variables.
    fn keys(&self) -> impl Iterator<Item = &Key> {
        let in_resources = self.resources.items.iter().flat_map(Pattern::keys);
        in_resources.chain(self.conditions.iter().flat_map(Condition::keys))
    }

    fn applies(&self, index: usize, caller: &Caller, action: &'static str, resource: &str, meter: &Meter<'_>) -> bool {
        if let Some(survey) = meter.survey() {
            return self.covers(action) && self.applies_in(survey, caller, resource, meter);
        }
        let is_caller = |principal: &Principal| principal.matches(caller) && principal.matches_session(meter);
        if !self.covers(action) || !self.principals.selects(is_caller) {
            return false;
        }
        // AWS does not define `s3:ExistingObjectTag` for writes and deletes, so an `Allow` of those does not see the
        // tags. A `Deny` still does, so that policies that protect tagged objects keep working.
        let is_undefined = || !Key::ExistingTag(String::new()).exists_for(action);
        meter.hide_existing_tags(self.needs.existing_tags && self.effect == Effect::Allow && is_undefined());
        let holds = |(position, condition): (usize, &Condition)| {
            if condition.varies_by_object {
                condition.holds(meter)
            } else {
                meter.cached((action, index, position), || condition.holds(meter))
            }
        };
        let is_match = self.selects_resource(resource, meter) && self.conditions.iter().enumerate().all(holds);
        if self.needs.session && meter.session().is_some() {
            self.applies_to_session(is_match, action, resource, meter)
        } else {
            is_match
        }
    }

    fn selects_resource(&self, resource: &str, facts: &dyn Facts) -> bool {
        self.resources.selects(|pattern| pattern.matches(resource, Case::Sensitive, facts))
    }
}

impl Needs {
    fn for_keys<'k>(keys: impl Iterator<Item = &'k Key>) -> Needs {
        keys.fold(Needs::default(), |needs, key| Needs {
            existing_tags: needs.existing_tags || matches!(key, Key::ExistingTag(_)),
            request_tags: needs.request_tags || key.is_request_tag(),
            request_lock: needs.request_lock || key.is_request_lock(),
            caller_name: needs.caller_name || key.uses_caller_name(),
            upload: needs.upload || key.is_inherited_by_parts(),
            session: needs.session || key.is_personal(),
        })
    }
}

impl<T> Selection<T> {
    fn selects(&self, is_match: impl Fn(&T) -> bool) -> bool {
        self.items.iter().any(is_match) != self.negated
    }
}

impl Principal {
    fn matches(&self, caller: &Caller) -> bool {
        match (self, caller) {
            (Principal::AllUsers, _) => true,
            (Principal::Key(key) | Principal::Session { role: key, .. }, Caller::Key(caller)) => key == caller.as_str(),
            (Principal::Key(_) | Principal::Session { .. }, Caller::Anonymous) => false,
        }
    }

    fn matches_session(&self, facts: &dyn Facts) -> bool {
        let Principal::Session { name, .. } = self else {
            return true;
        };
        let names = facts.values(&Key::Claim(SESSION_NAME.to_owned()));
        names.iter().any(|actual| **actual == **name)
    }
}

impl PolicyQuery<'_> {
    /// The resource as policies name it: `BUCKET` or `BUCKET/KEY`.
    pub(super) fn resource(&self) -> String {
        match self.key {
            None => self.bucket.as_str().to_owned(),
            Some(key) => [self.bucket.as_str(), "/", key].concat(),
        }
    }
}
