//! The actions for the access keys of a user. If the user's row has a secret, that is an access key with the user's ID.

use trellis_s3api::front::query_protocol::{QueryError, Xml, iso_time};
use trellis_store::{Authority, KeyError, KeyReport, KeySummary};

use super::call::{Call, Failure, Reply};
use super::users::{self, User};

pub(super) async fn create(call: Call<'_>) -> Reply {
    let user = users::named_or_caller(call).await?;
    let result = call.store().access_keys.create_user_key(user.id(), Some(call.signer.key.to_string())).await;
    if let Err(error @ KeyError::TooManyKeys(_)) = &result {
        return Err(QueryError::new(409, "LimitExceeded", error.to_string()).into());
    }
    let (key, secret) = result?;
    call.created_id.get_or_init(|| key.id.clone());
    Ok(Xml::new().element("AccessKey", key_xml(&user, &key, false).text("SecretAccessKey", &secret.0)))
}

pub(super) async fn list(call: Call<'_>) -> Reply {
    let user = users::named_or_caller(call).await?;
    let keys = call.store().access_keys.user_keys(user.id()).await?;
    Ok(call.list("AccessKeyMetadata", keys.iter().map(|report| key_xml(&user, &report.key, report.disabled))))
}

pub(super) async fn update(call: Call<'_>) -> Reply {
    let is_disabled = match call.parameters.require("Status")? {
        "Active" => false,
        "Inactive" => true,
        _ => return Err(Failure::invalid("Status must be Active or Inactive.")),
    };
    let report = requested_key(call).await?;
    let id = &report.key.id;
    if report.key.user.is_none() {
        if report.disabled == is_disabled {
            return Ok(Xml::new());
        }
        let command = if is_disabled { "disable" } else { "enable" };
        return Err(Failure::invalid(format!(
            "the status of the access key {id} is that of its user, with all its keys; delete the key instead, or run \
             `trellis key {command} {id}`"
        )));
    }
    if is_disabled {
        check_not_signing_key(call, id)?;
        call.store().disable_key(id, Authority::Operator).await?;
    } else {
        call.store().enable_key(id, Authority::Operator).await?;
    }
    Ok(Xml::new())
}

pub(super) async fn delete(call: Call<'_>) -> Reply {
    let key = requested_key(call).await?.key;
    check_not_signing_key(call, &key.id)?;
    let keys = &call.store().access_keys;
    match key.user {
        Some(_) => keys.delete_key(&key.id).await?,
        None => drop(keys.delete_own_secret(&key.id).await?),
    }
    Ok(Xml::new())
}

/// The key in the parameter `AccessKeyId`, which must belong to the user of the request.
async fn requested_key(call: Call<'_>) -> Result<KeyReport, Failure> {
    let id = call.parameters.require("AccessKeyId")?;
    let user = users::named_or_caller(call).await?;
    let keys = call.store().access_keys.user_keys(user.id()).await?;
    let missing = || Failure::not_found(format!("the user {} has no access key with this ID", user.name));
    keys.into_iter().find(|report| report.key.id == id).ok_or_else(missing)
}

/// Keeps the last operator from locking itself out.
fn check_not_signing_key(call: Call<'_>, id: &str) -> Result<(), Failure> {
    if call.signer.signing_key.as_str() == id {
        let message =
            format!("the access key {id} cannot delete or deactivate itself; sign the request with another key");
        return Err(Failure::invalid(message));
    }
    Ok(())
}

fn key_xml(user: &User, key: &KeySummary, is_disabled: bool) -> Xml {
    Xml::new()
        .text("UserName", &user.name)
        .text("AccessKeyId", &key.id)
        .text("Status", if is_disabled { "Inactive" } else { "Active" })
        .text("CreateDate", iso_time(key.created_ms))
}
