//! The grammar of an identity policy, which belongs to a caller and not to a bucket.
//!
//! Such a policy can also name other services and features that Trellis does not have. If ignoring a part could allow
//! more than the author intended, the policy is rejected. Otherwise the part is reported in a warning.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::parse::{self, parse_conditions, parse_effect, parse_principals, sid, with_version_annotations};
use super::{Effect, Needs, Policy, PolicyDecision, Principal, Selection, Statement, evaluate_statements};
use crate::access::actions::{self, LIST_BUCKETS, ResourceKind};
use crate::access::budget::Meter;
use crate::access::condition::Condition;
use crate::access::facts::{Anonymous, Facts, Key};
use crate::access::identity::SessionFacts;
use crate::access::json::Json;
use crate::access::pattern::{Case, Pattern, Wildcards};
use crate::bucket::Caller;

/// The only entry in the list of S3 actions of a [`ServiceStatement`].
const SERVICE_ACTION: &str = "*";
/// The KMS actions that AWS requires for encrypted objects. Trellis does not check them.
const KMS_OBJECT_ACTIONS: [&str; 2] = ["kms:Decrypt", "kms:GenerateDataKey"];

/// A policy in AWS's JSON format without `Principal`, for an access key, a role, a group or a session.
#[derive(Debug, Clone, PartialEq)]
pub struct IdentityPolicy {
    pub(in crate::access) s3: Policy,
    services: Vec<ServiceStatement>,
    warnings: Vec<String>,
    duplicate_sid: Option<String>,
    /// The `Id` element; empty if there is none.
    pub(in crate::access) id: String,
    /// A hash of the document, which is comparable only within one process.
    pub(in crate::access) fingerprint: u64,
}

/// The location of an error in a policy, and its reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPolicy(pub String);

/// The part of a statement that concerns services other than S3. Its resources are complete ARNs.
#[derive(Debug, Clone, PartialEq)]
struct ServiceStatement {
    actions: Selection<Pattern>,
    statement: Statement,
}

/// The action and the resource that an identity policy is evaluated for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Query<'q> {
    /// An action without `s3:`, on `BUCKET` or `BUCKET/KEY`. The resource of `ListAllMyBuckets` is empty.
    S3 { action: &'static str, resource: &'q str },
    /// An action such as `sts:AssumeRole`, on an ARN.
    Service { action: &'q str, resource: &'q str },
}

/// The elements of a statement.
struct Elements<'j> {
    label: String,
    effect: Effect,
    actions: Selection<&'j str>,
    resources: Option<Selection<&'j str>>,
    conditions: Result<Vec<Condition>, String>,
}

impl IdentityPolicy {
    /// Parses a policy.
    pub fn parse(text: &str) -> Result<IdentityPolicy, InvalidPolicy> {
        let json = parse::read_document(text).map_err(InvalidPolicy)?;
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        let mut policy = IdentityPolicy {
            s3: Policy { statements: Vec::new() },
            services: Vec::new(),
            warnings: Vec::new(),
            duplicate_sid: None,
            id: String::new(),
            fingerprint: hasher.finish(),
        };
        if let Json::Map(members) = &json
            && let Some((_, Json::Text(id))) = members.iter().find(|(name, _)| name == "Id")
        {
            policy.id.clone_from(id);
        }
        let mut sids = BTreeSet::new();
        for (label, statement) in parse::statements(&json).map_err(InvalidPolicy)? {
            if let Some(sid) = sid(statement).filter(|sid| !sids.insert(*sid)) {
                policy.duplicate_sid = Some(sid.to_owned());
            }
            Elements::parse(statement, &label)
                .and_then(|elements| policy.add(&elements))
                .map_err(|reason| InvalidPolicy(format!("{label}: {reason}")))?;
        }
        parse::check_variables(text).map_err(InvalidPolicy)?;
        if let Some(problem) = policy.s3.ambiguous_numbers().next() {
            return Err(InvalidPolicy(problem));
        }
        policy.warnings.extend(policy.s3.denials_without_versions());
        Ok(policy)
    }

    /// Describes the parts of the policy that have no effect, or another one than their author may expect.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// A `Sid` that two statements share. MinIO accepts such a policy, but AWS's IAM API does not.
    pub fn duplicate_sid(&self) -> Option<&str> {
        self.duplicate_sid.as_deref()
    }

    pub(in crate::access) fn evaluate(&self, query: Query<'_>, meter: &Meter<'_>) -> PolicyDecision<'_> {
        let caller = &Caller::Anonymous;
        match query {
            Query::S3 { action, resource } => {
                evaluate_statements(&mut self.s3.statements.iter(), caller, action, resource, meter)
            }
            Query::Service { action, resource } => {
                let is_match = |pattern: &Pattern| pattern.matches(action, Case::Ignored, &Anonymous);
                let covering = self.services.iter().filter(|service| service.actions.selects(is_match));
                let mut statements = covering.map(|service| &service.statement);
                evaluate_statements(&mut statements, caller, SERVICE_ACTION, &normalise(resource), meter)
            }
        }
    }

    /// The first `Deny` that can apply to some request of the caller whom `facts` describe.
    pub(in crate::access) fn possible_denial(&self, facts: &dyn Facts) -> Option<&str> {
        let may_apply = |statement: &Statement, facts: &dyn Facts| {
            let mut conditions = statement.conditions.iter();
            conditions.all(|condition| !condition.keys().all(Key::is_identity) || condition.holds(facts))
        };
        let parent = SessionFacts::without(facts);
        let services = self.services.iter().map(|service| &service.statement);
        let mut statements = self.s3.statements.iter().chain(services);
        statements
            .find(|statement| {
                statement.effect == Effect::Deny && (may_apply(statement, facts) || may_apply(statement, &parent))
            })
            .map(|statement| statement.label.as_str())
    }

    /// The key prefixes in `bucket` under which a statement may allow one of these actions, whatever its conditions.
    pub(in crate::access) fn prefixes(&self, bucket: &str, actions: &[&str], facts: &dyn Facts) -> Vec<String> {
        let root = format!("{bucket}/");
        let is_whole = |pattern: &Pattern| {
            pattern.matches(bucket, Case::Sensitive, facts) || pattern.matches(&root, Case::Sensitive, facts)
        };
        let prefix = |pattern: &Pattern| {
            if is_whole(pattern) {
                Some(String::new())
            } else {
                Some(pattern.literal_prefix(facts)?.strip_prefix(&root)?.to_owned())
            }
        };
        let mut prefixes = Vec::new();
        for statement in &self.s3.statements {
            if statement.effect == Effect::Deny || !actions.iter().any(|action| statement.covers(action)) {
                continue;
            }
            if statement.resources.negated {
                prefixes.extend(statement.resources.selects(is_whole).then(String::new))
            } else {
                prefixes.extend(statement.resources.items.iter().filter_map(prefix))
            }
        }
        prefixes
    }

    fn add(&mut self, elements: &Elements<'_>) -> Result<(), String> {
        let mut s3_actions = Vec::new();
        let mut other_actions = Vec::new();
        for action in &elements.actions.items {
            match action.split_once(':') {
                None if *action == "*" => s3_actions.push(*action),
                Some((service, _)) if service.eq_ignore_ascii_case("s3") => s3_actions.push(*action),
                Some((service, name)) if is_service_name(service) && !name.is_empty() => other_actions.push(*action),
                Some(_) | None => return Err(format!("Action: \"{action}\" is not of the form \"s3:GetObject\"")),
            }
        }
        let is_open_ended = elements.actions.negated || s3_actions.contains(&"*");
        if elements.actions.negated || !s3_actions.is_empty() {
            self.add_s3(elements, &s3_actions, is_open_ended)?;
        }
        if is_open_ended || !other_actions.is_empty() {
            self.add_services(elements, &other_actions)?;
        }
        Ok(())
    }

    /// `is_open_ended` means that the statement also covers services that it does not name.
    fn add_s3(&mut self, elements: &Elements<'_>, names: &[&str], is_open_ended: bool) -> Result<(), String> {
        let effect = elements.effect;
        let negated = elements.actions.negated;
        let conditions = elements.conditions.clone()?;
        let resources = elements.resources.as_ref().ok_or("Resource is missing")?;
        let paths = self.s3_paths(elements, resources)?;
        if paths.is_empty() && !resources.negated && !is_open_ended {
            let problem = "Resource: no resource begins with \"arn:aws:s3:::\"".to_owned();
            return self.ignore(elements, false, problem);
        }
        let has_buckets = resources.negated || paths.iter().any(|path| !path.contains('/'));
        let has_objects = resources.negated || paths.iter().any(|path| path.contains(['/', '*', '?']));
        let mut listed = BTreeSet::new();
        let mut bucket_denials = BTreeSet::new();
        for name in names {
            let expanded = match actions::expand_for_identity(name) {
                Ok(expanded) => expanded,
                Err(reason) => {
                    self.ignore(elements, negated, format!("Action: {reason}"))?;
                    continue;
                }
            };
            listed.extend(expanded.iter().map(|(action, _)| *action));
            if negated || paths.is_empty() {
                continue;
            }
            let has_kind = |kind| expanded.iter().any(|(_, other)| *other == kind);
            let on_buckets = has_kind(ResourceKind::Bucket);
            let on_objects = has_kind(ResourceKind::Object);
            if !on_buckets && !has_objects {
                let problem = format!("Action: \"{name}\" applies to objects, such as \"arn:aws:s3:::BUCKET/*\"");
                self.ignore(elements, false, problem)?;
            } else if on_buckets && !has_buckets && !on_objects && effect == Effect::Deny {
                bucket_denials.extend(expanded.iter().map(|(action, _)| *action));
            } else if on_buckets && !has_buckets && (!on_objects || paths.iter().any(|path| path.ends_with("/*"))) {
                let advice = "names only objects, so as on AWS, and unlike on MinIO, it does not apply to the bucket \
                              itself; to include the bucket, add \"arn:aws:s3:::BUCKET\"";
                self.warn(elements, &format!("the Resource of \"{name}\" {advice}"));
            }
        }
        // AWS would ignore such a denial, but MinIO applies it to the bucket, which is what its author intends.
        if !bucket_denials.is_empty() {
            let buckets = paths.iter().filter_map(|path| Some(path.split_once('/')?.0));
            let statement = elements.statement(bucket_denials, patterns(buckets, false)?, conditions.clone());
            self.s3.statements.push(statement);
            let warning = "it denies an action on buckets, but names only objects; it applies to their whole bucket";
            self.warn(elements, warning);
        }
        let actions = if negated {
            (actions::all().chain([LIST_BUCKETS])).filter(|action| !listed.contains(action)).collect()
        } else {
            listed
        };
        let actions = with_version_annotations(actions, effect, negated);
        let statement = elements.statement(actions, patterns(paths, resources.negated)?, conditions);
        self.review_conditions(elements, &statement);
        self.s3.statements.push(statement);
        Ok(())
    }

    /// The resources that belong to S3, without `arn:aws:s3:::`.
    fn s3_paths<'j>(
        &mut self,
        elements: &Elements<'_>,
        resources: &Selection<&'j str>,
    ) -> Result<Vec<&'j str>, String> {
        let mut paths = Vec::new();
        for resource in &resources.items {
            let parts: Vec<&str> = resource.splitn(6, ':').collect();
            match parts.as_slice() {
                ["*"] => paths.push("*"),
                ["arn", _, "s3", "" | "*", "" | "*", path] if !path.is_empty() => paths.push(*path),
                ["arn", _, "s3", ..] => {
                    let problem = format!("Resource: \"{resource}\" is not of the form \"arn:aws:s3:::BUCKET/KEY\"");
                    self.ignore(elements, resources.negated, problem)?;
                }
                ["arn", _, service, _, ..] if is_service_name(service) => {}
                _ => {
                    return Err(format!("Resource: \"{resource}\" does not begin with \"arn:aws:s3:::\""));
                }
            }
        }
        Ok(paths)
    }

    fn review_conditions(&mut self, elements: &Elements<'_>, statement: &Statement) {
        for key in statement.keys() {
            let protects_by_tag = statement.effect == Effect::Deny && matches!(key, Key::ExistingTag(_));
            if matches!(key, Key::Claim(name) if name.starts_with("ldap:")) {
                self.warn(elements, &format!("{key} never has a value; use aws:username"));
            } else if !protects_by_tag && !statement.actions.iter().any(|action| key.exists_for(action)) {
                self.warn(elements, &format!("{key} has no value for any action of the statement"));
            }
        }
    }

    fn add_services(&mut self, elements: &Elements<'_>, names: &[&str]) -> Result<(), String> {
        let is_denial = elements.effect == Effect::Deny;
        let negated = elements.actions.negated;
        let named = || names.iter().copied().filter(move |_| !negated);
        for name in named().filter(|name| is_denial && !name.eq_ignore_ascii_case("kms:*")) {
            let pattern = Pattern::parse(name, Wildcards::Yes)?;
            if (KMS_OBJECT_ACTIONS.iter()).any(|action| pattern.matches(action, Case::Ignored, &Anonymous)) {
                return Err(format!(
                    "Action: a Deny of \"{name}\" would not protect encrypted objects; deny s3:GetObject or s3:PutObject"
                ));
            }
        }
        let services = named().filter_map(|name| Some(name.split_once(':')?.0.to_ascii_lowercase()));
        for service in services.filter(|service| service != "sts").collect::<BTreeSet<_>>() {
            let warning = match (is_denial, service.as_str()) {
                (true, _) => format!("a Deny of {service}: actions closes the admin API, and does not affect S3"),
                (false, "admin" | "iam") => {
                    format!("{service}: actions allow nothing; use `trellis key allow KEY --operator`")
                }
                (false, _) => format!("{service}: actions allow nothing"),
            };
            self.warn(elements, &warning);
        }
        // Other services have condition keys of their own. Such a statement is evaluated so that it allows the least.
        let conditions = match &elements.conditions {
            Ok(conditions) => conditions.clone(),
            Err(reason) => {
                let result = if is_denial { "always" } else { "never" };
                self.warn(elements, &format!("{reason}, so the statement {result} applies"));
                if !is_denial {
                    return Ok(());
                }
                Vec::new()
            }
        };
        // MinIO needs no resource for its own actions, and ignores those of S3.
        let is_s3 = |resource: &&str| resource.split(':').nth(2) == Some("s3");
        let resources = match &elements.resources {
            Some(resources) if !(is_denial && named().next().is_some() && resources.items.iter().all(is_s3)) => {
                let arns: Vec<String> = resources.items.iter().map(|resource| normalise(resource)).collect();
                patterns(arns.iter().map(String::as_str), resources.negated)?
            }
            Some(_) | None => patterns(["*"], false)?,
        };
        self.services.push(ServiceStatement {
            actions: patterns(elements.actions.items.iter().copied(), negated)?,
            statement: elements.statement(BTreeSet::from([SERVICE_ACTION]), resources, conditions),
        });
        Ok(())
    }

    /// Skips an item that matches nothing, unless the policy would then allow more. `negated` means that the item is in
    /// `NotAction` or `NotResource`.
    fn ignore(&mut self, elements: &Elements<'_>, negated: bool, problem: String) -> Result<(), String> {
        if (elements.effect == Effect::Deny) != negated {
            return Err(problem);
        }
        self.warn(elements, &format!("{problem}; it has no effect"));
        Ok(())
    }

    fn warn(&mut self, elements: &Elements<'_>, text: &str) {
        let warning = format!("{}: {text}", elements.label);
        if self.warnings.last() != Some(&warning) {
            self.warnings.push(warning);
        }
    }
}

impl<'j> Elements<'j> {
    fn parse(json: &'j Json, label: &str) -> Result<Elements<'j>, String> {
        let Json::Map(members) = json else {
            return Err("must be a JSON object".to_owned());
        };
        let mut effect = None;
        let mut actions = None;
        let mut resources = None;
        let mut conditions = Ok(Vec::new());
        for (name, value) in members {
            let in_element = |reason: &str| format!("{name}: {reason}");
            let selection = || {
                let items = value.texts().filter(|items| !items.is_empty());
                let negated = name.starts_with("Not");
                (items.map(|items| Selection { items, negated }))
                    .ok_or_else(|| in_element("must be a string or a non-empty array of strings"))
            };
            let is_duplicate = match name.as_str() {
                "Sid" if value.text().is_none() => return Err(in_element("must be a string")),
                "Sid" => false,
                "Effect" => (effect.replace(parse_effect(value).map_err(|reason| in_element(&reason))?)).is_some(),
                "Principal" if parse_principals(value) == Ok(vec![Principal::AllUsers]) => false,
                "Principal" | "NotPrincipal" => {
                    let reason =
                        "only a bucket policy names principals; this policy applies to whoever it is attached to";
                    return Err(in_element(reason));
                }
                "Action" | "NotAction" => actions.replace(selection()?).is_some(),
                "Resource" | "NotResource" => resources.replace(selection()?).is_some(),
                "Condition" => {
                    conditions = parse_conditions(value).map_err(|reason| in_element(&reason));
                    false
                }
                other => return Err(format!("unknown element \"{other}\"")),
            };
            if is_duplicate {
                return Err(in_element("an element and its \"Not\" form cannot be in the same statement"));
            }
        }
        Ok(Elements {
            label: label.to_owned(),
            effect: effect.ok_or("Effect is missing")?,
            actions: actions.ok_or("Action is missing")?,
            resources,
            conditions,
        })
    }

    fn statement(
        &self,
        actions: BTreeSet<&'static str>,
        resources: Selection<Pattern>,
        conditions: Vec<Condition>,
    ) -> Statement {
        let mut statement = Statement {
            label: self.label.clone(),
            effect: self.effect,
            principals: Selection { items: vec![Principal::AllUsers], negated: false },
            actions: actions.into_iter().collect(),
            resources,
            conditions,
            needs: Needs::default(),
        };
        statement.needs = Needs::for_keys(statement.keys());
        statement
    }
}

fn patterns<'t>(texts: impl IntoIterator<Item = &'t str>, negated: bool) -> Result<Selection<Pattern>, String> {
    let items = texts.into_iter().map(|text| Pattern::parse(text, Wildcards::Yes));
    let items = items.collect::<Result<_, _>>()?;
    Ok(Selection { items, negated })
}

fn is_service_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// An ARN without its region and account, which Trellis does not have.
fn normalise(arn: &str) -> String {
    match arn.splitn(6, ':').collect::<Vec<_>>().as_slice() {
        ["arn", _, service, _, _, resource] => format!("arn:aws:{service}:::{resource}"),
        _ => arn.to_owned(),
    }
}
