//! The actions for the inline policies of users and roles.

use trellis_s3api::front::query_protocol::Xml;
use trellis_store::access::identity::{Attachments, NAME_MAX_BYTES};

use super::call::{Call, Failure, Principal, Reply, encoded, text_members};
use crate::jwt::quoted;

pub(super) async fn put(call: Call<'_>, kind: Principal) -> Reply {
    let id = call.principal_id(kind).await?;
    let name = call.valid_name("PolicyName", NAME_MAX_BYTES)?;
    let document = call.policy_document()?;
    let insert = |attachments: &mut Attachments| drop(attachments.inline.insert(name.to_owned(), document.to_owned()));
    call.change_attachments(&id, &insert).await
}

pub(super) async fn get(call: Call<'_>, kind: Principal) -> Reply {
    let id = call.principal_id(kind).await?;
    let (name, document) = requested(call, &id).await?;
    Ok(Xml::new()
        .text(kind.parameter(), call.parameters.require(kind.parameter())?)
        .text("PolicyName", name)
        .text("PolicyDocument", encoded(&document)))
}

pub(super) async fn list(call: Call<'_>, kind: Principal) -> Reply {
    let id = call.principal_id(kind).await?;
    let policies = call.store().attachments(&id).await?.inline;
    Ok(Xml::new().element("PolicyNames", text_members(policies.keys())).text("IsTruncated", false))
}

pub(super) async fn delete(call: Call<'_>, kind: Principal) -> Reply {
    let id = call.principal_id(kind).await?;
    let (name, _) = requested(call, &id).await?;
    call.change_attachments(&id, &|attachments: &mut Attachments| drop(attachments.inline.remove(&name))).await
}

/// The name and the document of the policy in the parameter `PolicyName`, which the user or role `id` must have.
async fn requested(call: Call<'_>, id: &str) -> Result<(String, String), Failure> {
    let name = call.parameters.require("PolicyName")?;
    let found = call.store().attachments(id).await?.inline.remove_entry(name);
    found.ok_or_else(|| Failure::not_found(format!("there is no inline policy {}", quoted(name))))
}
