//! The actions for users. A *user* is a key row with a global name, with or without a secret of its own.

use std::collections::BTreeMap;

use trellis_s3api::front::query_protocol::{Xml, iso_time};
use trellis_store::access::identity::Holder;
use trellis_store::{KeyError, KeyReport, KeySummary};

use super::call::{Call, Failure, Reply};
use super::tags;
use crate::arn;
use crate::jwt::quoted;

/// As on AWS.
const NAME_MAX_BYTES: usize = 64;

pub(super) struct User {
    /// The name of the key row or, unless that identifies it, its ID.
    pub(super) name: String,
    pub(super) report: KeyReport,
}

impl User {
    pub(super) fn id(&self) -> &str {
        &self.report.key.id
    }

    pub(super) fn xml(&self) -> Xml {
        user_xml(&self.name, &self.report.key)
    }
}

pub(super) async fn create(call: Call<'_>) -> Reply {
    let name = call.valid_name("UserName", NAME_MAX_BYTES)?;
    let labels = tags::requested(call)?;
    let user = call.store().access_keys.create_user(name, Some(call.signer.key.to_string())).await?;
    call.created_id.get_or_init(|| user.id.clone());
    tags::store_initial(call, &Holder::Key(user.id.clone()), &labels).await?;
    Ok(Xml::new().element("User", tags::append(user_xml(name, &user), &labels)))
}

pub(super) async fn get(call: Call<'_>) -> Reply {
    let user = named_or_caller(call).await?;
    let labels = call.store().labels(&Holder::Key(user.id().to_owned())).await?;
    Ok(Xml::new().element("User", tags::append(user.xml(), &labels)))
}

pub(super) async fn list(call: Call<'_>) -> Reply {
    let keys = call.store().access_keys.list_key_reports().await?;
    Ok(call.list("Users", among(&keys).iter().map(User::xml)))
}

pub(super) async fn delete(call: Call<'_>) -> Reply {
    let user = find(call, call.parameters.require("UserName")?).await?;
    let store = call.store();
    let keys = store.access_keys.user_keys(user.id()).await?;
    let attachments = store.attachments(user.id()).await?;
    let remainders = [
        (keys.len(), "has access keys; delete them"),
        (attachments.policies.len(), "has attached policies; detach them"),
        (attachments.inline.len(), "has inline policies; delete them"),
        (attachments.groups.len(), "is a member of groups; remove it from them"),
    ];
    if let Some((_, problem)) = remainders.iter().find(|(count, _)| *count > 0) {
        return Err(Failure::delete_conflict(format!("the user {} {problem} first", user.name)));
    }
    let result = store.access_keys.delete_key(user.id()).await;
    if let Err(error @ KeyError::OwnsBuckets(_)) = &result {
        return Err(Failure::delete_conflict(error.to_string()));
    }
    result?;
    Ok(Xml::new())
}

/// Lists a kind of credentials that no user has.
pub(super) async fn list_nothing(call: Call<'_>, element: &str) -> Reply {
    if let Some(name) = call.parameters.get("UserName") {
        find(call, name).await?;
    }
    Ok(call.list(element, []))
}

pub(super) async fn delete_login_profile(call: Call<'_>) -> Reply {
    let user = named_or_caller(call).await?;
    Err(Failure::not_found(format!("the user {} has no login profile", user.name)))
}

/// The user in the parameter `UserName`, or else the caller. An empty name is an error, because a script with an unset
/// variable would otherwise get the operator's keys.
pub(super) async fn named_or_caller(call: Call<'_>) -> Result<User, Failure> {
    let is_role = call.signer.identity.as_deref().is_some_and(|identity| identity.is_role);
    if is_role || call.has("UserName") {
        find(call, call.parameters.require("UserName")?).await
    } else {
        find(call, call.signer.key.as_str()).await
    }
}

/// The user with this ID or name.
pub(super) async fn find(call: Call<'_>, reference: &str) -> Result<User, Failure> {
    let keys = call.store().access_keys.list_key_reports().await?;
    if let Some(user) = among(&keys).into_iter().find(|user| user.id() == reference || user.name == reference) {
        return Ok(user);
    }
    if let Some(key) = keys.iter().find(|report| report.key.id == reference) {
        key.key.require_principal().map_err(|error| Failure::not_found(error.to_string()))?;
    } else if keys.iter().any(|report| report.is_user() && report.key.name == reference) {
        // `NoSuchEntity` would make OpenTofu forget the user.
        let message = format!("several access keys are named {reference}; use an ID from `trellis key list`");
        return Err(Failure::invalid(message));
    }
    Err(Failure::not_found(format!("there is no user {}", quoted(reference))))
}

/// The users among all key rows, ordered by name.
pub(super) fn among(keys: &[KeyReport]) -> Vec<User> {
    let summaries = keys.iter().map(|report| &report.key);
    let global_names = summaries.clone().filter(|key| key.qualified_name.is_none()).map(|key| &key.name);
    let mut uses: BTreeMap<&String, usize> = BTreeMap::new();
    for reference in summaries.map(|key| &key.id).chain(global_names) {
        *uses.entry(reference).or_default() += 1;
    }
    let to_user = |report: &KeyReport| {
        let key = &report.key;
        let is_unique = !key.name.is_empty() && uses.get(&key.name) == Some(&1);
        let name = if is_unique { &key.name } else { &key.id };
        User { name: name.clone(), report: report.clone() }
    };
    let mut users: Vec<User> = keys.iter().filter(|report| report.is_user()).map(to_user).collect();
    users.sort_by(|first, second| first.name.cmp(&second.name));
    users
}

fn user_xml(name: &str, key: &KeySummary) -> Xml {
    Xml::new()
        .text("Path", "/")
        .text("UserName", name)
        .text("UserId", &key.id)
        .text("Arn", arn::of_user(name))
        .text("CreateDate", iso_time(key.created_ms))
}
