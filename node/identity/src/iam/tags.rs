//! The actions for tags, and the tags in the other actions' parameters and results.

use trellis_s3api::front::query_protocol::{QueryError, Xml};
use trellis_store::access::identity::{Holder, Labels};

use super::call::{Call, Failure, Principal, Reply};
use super::{policies, providers};
use crate::jwt::quoted;

/// The kinds of entities that have tags.
#[derive(Clone, Copy)]
pub(super) enum Tagged {
    User,
    Role,
    Policy,
    Provider,
}

pub(super) async fn add(call: Call<'_>, kind: Tagged) -> Reply {
    let added = requested(call)?.tags;
    let holder = holder(call, kind).await?;
    call.store().change_labels(&holder, &|labels: &mut Labels| labels.tags.extend(added.clone())).await?;
    Ok(Xml::new())
}

pub(super) async fn remove(call: Call<'_>, kind: Tagged) -> Reply {
    let removed = call.parameters.members("TagKeys");
    let holder = holder(call, kind).await?;
    let change = |labels: &mut Labels| labels.tags.retain(|key, _| !removed.contains(&key.as_str()));
    call.store().change_labels(&holder, &change).await?;
    Ok(Xml::new())
}

pub(super) async fn list(call: Call<'_>, kind: Tagged) -> Reply {
    let labels = call.store().labels(&holder(call, kind).await?).await?;
    Ok(Xml::new().element("Tags", tags_xml(&labels)).text("IsTruncated", false))
}

/// The validated tags in the parameter `Tags`. A value can be empty.
pub(super) fn requested(call: Call<'_>) -> Result<Labels, Failure> {
    let invalid = |message: String| QueryError::new(400, "InvalidInput", message);
    let indices = call.parameters.names().filter_map(|name| name.strip_prefix("Tags.member.")?.strip_suffix(".Key"));
    let mut labels = Labels::default();
    for index in indices {
        let field = |name: &str| call.parameters.get(&format!("Tags.member.{index}.{name}")).unwrap_or_default();
        let key = field("Key");
        if labels.tags.insert(key.to_owned(), field("Value").to_owned()).is_some() {
            return Err(invalid(format!("the tag {} occurs twice", quoted(key))).into());
        }
    }
    labels.validate().map_err(invalid)?;
    Ok(labels)
}

/// Stores the labels of an entity that was just created.
pub(super) async fn store_initial(call: Call<'_>, holder: &Holder, labels: &Labels) -> Result<(), Failure> {
    if !labels.is_empty() {
        call.store().change_labels(holder, &|stored: &mut Labels| stored.clone_from(labels)).await?;
    }
    Ok(())
}

/// Appends the elements `Description` and `Tags`, each unless it would be empty.
pub(super) fn append(mut xml: Xml, labels: &Labels) -> Xml {
    if !labels.description.is_empty() {
        xml = xml.text("Description", &labels.description);
    }
    if !labels.tags.is_empty() {
        xml = xml.element("Tags", tags_xml(labels));
    }
    xml
}

/// The existing entity that the request names.
async fn holder(call: Call<'_>, kind: Tagged) -> Result<Holder, Failure> {
    Ok(match kind {
        Tagged::User => Holder::Key(call.principal_id(Principal::User).await?),
        Tagged::Role => Holder::Key(call.principal_id(Principal::Role).await?),
        Tagged::Policy => Holder::Policy(policies::requested(call).await?.name.to_owned()),
        Tagged::Provider => Holder::Provider(providers::requested(call).await?.name),
    })
}

fn tags_xml(labels: &Labels) -> Xml {
    let members = labels.tags.iter().map(|(key, value)| Xml::new().text("Key", key).text("Value", value));
    members.fold(Xml::new(), |list, member| list.element("member", member))
}
