//! Policies of buckets, in the JSON of AWS: parsed when they are set, and then decided by.
//!
//! What is not understood is refused with its place and cause. A condition that was passed over would open a bucket, and a
//! misspelt denial would deny nothing.

use super::actions::{self, Subject};
use super::condition::Condition;
use super::facts::{Facts, Key, Source};
use super::json::Json;
use super::pattern::{Case, Pattern, Wildcards};
use crate::bucket::{BucketName, Caller};
use crate::tags::Tags;

/// The longest policy.
pub(crate) const POLICY_MAX_BYTES: usize = 20 << 10;

/// The versions of the language.
const VERSIONS: [&str; 2] = [VARIABLES_SINCE, "2008-10-17"];
const VARIABLES_SINCE: &str = "2012-10-17";

/// A policy that was understood.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Policy {
    statements: Vec<Statement>,
}

/// Why a policy is refused: place and cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Malformed(String);

#[derive(Debug, Clone, PartialEq)]
struct Statement {
    /// Its `Sid`, or its place.
    label: String,
    effect: Effect,
    principals: Listed<Principal>,
    /// In alphabetical order, without `s3:`.
    actions: Vec<&'static str>,
    resources: Listed<Pattern>,
    conditions: Vec<Condition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Allow,
    Deny,
}

/// What an element lists, or, as `NotPrincipal` and `NotResource` do, what it leaves out.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Listed<T> {
    items: Vec<T>,
    but: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Principal {
    Everybody,
    Key(String),
}

/// What is asked of a policy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deed<'d> {
    pub(crate) caller: &'d Caller,
    /// Without `s3:`.
    pub(crate) action: &'static str,
    pub(crate) bucket: &'d BucketName,
    /// The object, if the action is on one.
    pub(crate) key: Option<&'d str>,
}

/// What a policy says of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opinion<'p> {
    /// A statement denies it, whatever others allow.
    Denied(&'p str),
    /// A statement allows it, and none denies it.
    Allowed(&'p str),
    /// No statement is about it.
    Silent,
}

impl Policy {
    /// Reads the policy of a bucket.
    pub(crate) fn parse(text: &str, bucket: &BucketName) -> Result<Policy, Malformed> {
        if text.len() > POLICY_MAX_BYTES {
            return Err(Malformed(format!("The policy has more than {POLICY_MAX_BYTES} bytes")));
        }
        let policy = policy(&Json::read(text).map_err(Malformed)?, bucket).map_err(Malformed)?;
        if text.contains("${") && !text.contains(VARIABLES_SINCE) {
            // Earlier versions take a variable for plain text, which nobody means.
            return Err(Malformed(format!("Version: variables need \"{VARIABLES_SINCE}\"")));
        }
        Ok(policy)
    }

    pub(crate) fn judge(&self, deed: &Deed<'_>, facts: &dyn Facts) -> Opinion<'_> {
        let mut opinion = Opinion::Silent;
        for statement in &self.statements {
            let settled = matches!(opinion, Opinion::Allowed(_)) && statement.effect == Effect::Allow;
            if settled || !statement.applies(deed, facts) {
                continue;
            }
            match statement.effect {
                Effect::Deny => return Opinion::Denied(&statement.label),
                Effect::Allow => opinion = Opinion::Allowed(&statement.label),
            }
        }
        opinion
    }

    /// Whether it must know the tags that the object has to judge this action.
    pub(crate) fn asks_for_tags(&self, action: &str) -> bool {
        self.asks(action, |key| matches!(key, Key::ExistingTag(_)))
    }

    /// Whether it must know the tags that the request gives the object to judge this action.
    pub(crate) fn asks_for_new_tags(&self, action: &str) -> bool {
        self.asks(action, |key| match key {
            Key::RequestTag(_) => true,
            Key::Known(known) => known.source == Source::TagNames,
            Key::ExistingTag(_) => false,
        })
    }

    fn asks(&self, action: &str, is: impl Fn(&Key) -> bool) -> bool {
        let mut about = self.statements.iter().filter(|statement| statement.is_about(action));
        about.any(|statement| statement.keys().any(&is))
    }

    /// Whether it lets everybody in, by AWS's rules: it allows something to all, and not only from certain networks.
    pub(crate) fn is_public(&self) -> bool {
        self.statements.iter().any(|statement| {
            statement.effect == Effect::Allow
                && statement.principals.items.contains(&Principal::Everybody)
                && !statement.conditions.iter().any(Condition::is_narrow)
        })
    }

    /// Puts the ids of access keys in place of their names.
    pub(crate) fn resolve(&mut self, names: &Tags) {
        let principals = self.statements.iter_mut().flat_map(|one| &mut one.principals.items);
        for principal in principals {
            if let Principal::Key(key) = principal
                && let Some(id) = names.get(key)
            {
                id.clone_into(key);
            }
        }
    }

    /// The access keys that it names.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        let principals = self.statements.iter().flat_map(|statement| &statement.principals.items);
        principals.filter_map(|principal| match principal {
            Principal::Everybody => None,
            Principal::Key(key) => Some(key.as_str()),
        })
    }
}

impl Statement {
    fn is_about(&self, action: &str) -> bool {
        self.actions.binary_search(&action).is_ok()
    }

    /// What it asks of a request, in conditions and variables.
    fn keys(&self) -> impl Iterator<Item = &Key> {
        let in_resources = self.resources.items.iter().flat_map(Pattern::keys);
        in_resources.chain(self.conditions.iter().flat_map(Condition::keys))
    }

    fn applies(&self, deed: &Deed<'_>, facts: &dyn Facts) -> bool {
        self.is_about(deed.action)
            && self.principals.has(|principal| principal.is(deed.caller))
            && self.resources.has(|pattern| deed.fits(pattern, facts))
            && self.conditions.iter().all(|condition| condition.holds(facts))
    }
}

impl<T> Listed<T> {
    fn has(&self, is: impl Fn(&T) -> bool) -> bool {
        self.items.iter().any(is) != self.but
    }
}

impl Principal {
    fn is(&self, caller: &Caller) -> bool {
        match (self, caller) {
            (Principal::Everybody, _) => true,
            (Principal::Key(key), Caller::Key(caller)) => key == caller.as_str(),
            (Principal::Key(_), Caller::Anonymous) => false,
        }
    }
}

impl Deed<'_> {
    fn fits(&self, pattern: &Pattern, facts: &dyn Facts) -> bool {
        let bucket = self.bucket.as_str().chars();
        match self.key {
            None => pattern.matches(bucket, Case::Counts, facts),
            Some(key) => pattern.matches(bucket.chain(['/']).chain(key.chars()), Case::Counts, facts),
        }
    }
}

fn policy(json: &Json, bucket: &BucketName) -> Result<Policy, String> {
    let Json::Map(members) = json else {
        return Err("The policy must be a JSON object".to_owned());
    };
    let (mut version, mut statements) = (None, None);
    for (name, value) in members {
        match name.as_str() {
            "Version" => version = Some(value.text().unwrap_or_default()),
            "Id" => _ = value.text().ok_or("Id: it must be a text")?,
            "Statement" => statements = Some(value),
            other => return Err(format!("The policy has an element that is not known: \"{other}\"")),
        }
    }
    if let Some(version) = version.filter(|version| !VERSIONS.contains(version)) {
        return Err(format!("Version: \"{version}\" is not one of {VERSIONS:?}"));
    }
    let statements = match statements {
        Some(Json::List(list)) if !list.is_empty() => list.iter().collect(),
        Some(one @ Json::Map(_)) => vec![one],
        Some(Json::List(_) | Json::Text(_)) | None => return Err("Statement: the policy needs at least one".to_owned()),
    };
    let statements = statements.into_iter().enumerate().map(|(place, json)| {
        let label = label(json, place + 1);
        statement(json, &label, bucket).map_err(|why| format!("{label}: {why}"))
    });
    Ok(Policy {
        statements: statements.collect::<Result<_, _>>()?,
    })
}

/// How errors and the log call a statement.
fn label(json: &Json, place: usize) -> String {
    let sid = match json {
        Json::Map(members) => members.iter().find(|(name, _)| name == "Sid"),
        Json::List(_) | Json::Text(_) => None,
    };
    match sid.and_then(|(_, sid)| sid.text()).filter(|sid| !sid.is_empty()) {
        Some(sid) => format!("Statement {place} (\"{sid}\")"),
        None => format!("Statement {place}"),
    }
}

fn statement(json: &Json, label: &str, bucket: &BucketName) -> Result<Statement, String> {
    let Json::Map(members) = json else {
        return Err("it must be a JSON object".to_owned());
    };
    let (mut effect, mut who, mut what, mut to, mut conditions) = (None, None, None, None, Vec::new());
    for (name, value) in members {
        let within = |why: String| format!("{name}: {why}");
        let but = name.starts_with("Not");
        let twice = match name.as_str() {
            "Sid" => value.text().is_none(),
            "Effect" => effect.replace(effect_of(value).map_err(within)?).is_some(),
            "Principal" | "NotPrincipal" => {
                let items = principals(value).map_err(within)?;
                who.replace(Listed { items, but }).is_some()
            }
            "Action" | "NotAction" => what.replace((actions_of(value).map_err(within)?, but)).is_some(),
            "Resource" | "NotResource" => {
                let items = resources(value, bucket, but).map_err(within)?;
                to.replace(Listed { items, but }).is_some()
            }
            "Condition" => {
                conditions = conditions_of(value).map_err(within)?;
                false
            }
            other => return Err(format!("it has an element that is not known: \"{other}\"")),
        };
        if twice {
            return Err(within(
                "it must be one text, and stand there once, with \"Not\" or without".to_owned(),
            ));
        }
    }
    let missing = |name: &str| format!("{name} is missing");
    let effect = effect.ok_or_else(|| missing("Effect"))?;
    let principals = who.ok_or_else(|| missing("Principal"))?;
    if principals.but && effect == Effect::Allow {
        return Err("NotPrincipal: it cannot be used with \"Effect\": \"Allow\"".to_owned());
    }
    let (named, but) = what.ok_or_else(|| missing("Action"))?;
    let resources = to.ok_or_else(|| missing("Resource"))?;
    if !but && !resources.but {
        for (text, actions) in &named {
            let reaches = |subject: &Subject| resources.items.iter().any(|one| reaches(one, *subject, bucket));
            if !actions.iter().any(|(_, subject)| reaches(subject)) {
                return Err(format!(
                    "Action: \"{text}\" does not apply to any resource of the statement (buckets are \"arn:aws:s3:::{bucket}\", \
                     objects are \"arn:aws:s3:::{bucket}/*\")"
                ));
            }
        }
    }
    let listed: Vec<&str> = named
        .iter()
        .flat_map(|(_, found)| found.iter().map(|(name, _)| *name))
        .collect();
    let mut actions: Vec<&str> = actions::named("*")?.into_iter().map(|(name, _)| name).collect();
    actions.retain(|name| listed.contains(name) != but);
    actions.sort_unstable();
    Ok(Statement {
        label: label.to_owned(),
        effect,
        principals,
        actions,
        resources,
        conditions,
    })
}

fn effect_of(value: &Json) -> Result<Effect, String> {
    match value.text() {
        Some("Allow") => Ok(Effect::Allow),
        Some("Deny") => Ok(Effect::Deny),
        Some(_) | None => Err("it must be \"Allow\" or \"Deny\"".to_owned()),
    }
}

fn principals(value: &Json) -> Result<Vec<Principal>, String> {
    let form = "it must be \"*\" or {\"AWS\": \"ACCESS KEY\"}";
    let members = match value {
        Json::Text(text) if text == "*" => return Ok(vec![Principal::Everybody]),
        Json::Map(members) if !members.is_empty() => members,
        Json::Text(_) | Json::List(_) | Json::Map(_) => return Err(form.to_owned()),
    };
    let mut principals = Vec::new();
    for (kind, names) in members {
        if kind != "AWS" && kind != "CanonicalUser" {
            return Err(format!("\"{kind}\" is not known here; {form}"));
        }
        let names = names.texts().filter(|names| !names.is_empty()).ok_or(form)?;
        for name in names {
            principals.push(principal(name).ok_or_else(|| format!("\"{name}\" is not an access key; {form}"))?);
        }
    }
    Ok(principals)
}

/// `*`, an access key, `arn:aws:iam::ACCOUNT:user/KEY` or `arn:aws:iam::KEY:root`.
fn principal(name: &str) -> Option<Principal> {
    if name == "*" {
        return Some(Principal::Everybody);
    }
    let key = match name.strip_prefix("arn:") {
        None => name,
        Some(arn) => {
            let parts: Vec<&str> = arn.splitn(5, ':').collect();
            match parts.as_slice() {
                [_, "iam", "", account, "root"] => account,
                [_, "iam", "", _, user] => user.strip_prefix("user/")?,
                _ => return None,
            }
        }
    };
    let is_plain = !key.is_empty() && !key.contains(['*', '?', ':', '/', '$']);
    is_plain.then(|| Principal::Key(key.to_owned()))
}

type Named<'j> = Vec<(&'j str, Vec<(&'static str, Subject)>)>;

fn actions_of(value: &Json) -> Result<Named<'_>, String> {
    let names = value.texts().filter(|names| !names.is_empty());
    let names = names.ok_or("it must be a text or a list of texts")?;
    names
        .into_iter()
        .map(|name| Ok((name, actions::named(name)?)))
        .collect()
}

/// The patterns behind `arn:aws:s3:::`: `BUCKET` or `BUCKET/KEY`.
fn resources(value: &Json, bucket: &BucketName, but: bool) -> Result<Vec<Pattern>, String> {
    let names = value.texts().filter(|names| !names.is_empty());
    let names = names.ok_or("it must be a text or a list of texts")?;
    let one = |name: &str| {
        let parts: Vec<&str> = name.splitn(6, ':').collect();
        let path = match parts.as_slice() {
            ["*"] => "*",
            ["arn", _, "s3", "", "", path] => path,
            _ => return Err(format!("\"{name}\" does not begin with \"arn:aws:s3:::\"")),
        };
        let pattern = Pattern::parse(path, Wildcards::Yes)?;
        let is_here = [Subject::Bucket, Subject::Object]
            .into_iter()
            .any(|subject| reaches(&pattern, subject, bucket));
        // What a statement leaves out may lie elsewhere.
        match is_here || but {
            true => Ok(pattern),
            false => Err(format!("\"{name}\" is not in the bucket {bucket}")),
        }
    };
    names.into_iter().map(one).collect()
}

/// Whether a pattern can fit the bucket itself, or objects in it.
fn reaches(pattern: &Pattern, subject: Subject, bucket: &BucketName) -> bool {
    match subject {
        Subject::Bucket => pattern.may_match(bucket.as_str()),
        Subject::Object => pattern.may_match_behind(&format!("{bucket}/")),
    }
}

fn conditions_of(value: &Json) -> Result<Vec<Condition>, String> {
    let Json::Map(operators) = value else {
        return Err("it must be a JSON object".to_owned());
    };
    let mut conditions = Vec::new();
    for (operator, keys) in operators {
        let Json::Map(keys) = keys else {
            return Err(format!("{operator}: it must be a JSON object"));
        };
        for (key, values) in keys {
            let condition = Condition::parse(operator, key, values);
            conditions.push(condition.map_err(|why| format!("{operator}: {key}: {why}"))?);
        }
    }
    Ok(conditions)
}
