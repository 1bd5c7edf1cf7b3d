//! The actions for OpenID Connect providers.

use std::time::Duration;

use trellis_s3api::front::query_protocol::{Xml, iso_time};
use trellis_store::access::identity::Holder;

use super::call::{Call, Edit, Failure, Reply, short_digest, text_members};
use super::tags;
use crate::jwt::quoted;
use crate::{NewProvider, Provider, ProviderChange, ProviderSettings, arn};

pub(super) async fn create(call: Call<'_>) -> Reply {
    let issuer = call.parameters.require("Url")?;
    let labels = tags::requested(call)?;
    let settings = ProviderSettings {
        issuer: issuer.to_owned(),
        audiences: call.parameters.members("ClientIDList").into_iter().map(str::to_owned).collect(),
        ..ProviderSettings::default()
    };
    let request = NewProvider { name: provider_name(issuer), settings, ..NewProvider::default() };
    let provider = call.identity.add_provider(request).await?;
    tags::store_initial(call, &Holder::Provider(provider.name), &labels).await?;
    Ok(tags::append(Xml::new().text("OpenIDConnectProviderArn", provider.arn), &labels))
}

pub(super) async fn get(call: Call<'_>) -> Reply {
    let provider = requested(call).await?;
    let labels = call.store().labels(&Holder::Provider(provider.name)).await?;
    let settings = &provider.settings;
    let xml = Xml::new()
        .text("Url", arn::issuer_name(&settings.issuer))
        .element("ClientIDList", text_members(settings.audiences.iter().chain(&settings.client_id)))
        .element("ThumbprintList", Xml::new())
        .text("CreateDate", iso_time(provider.created_ms));
    Ok(tags::append(xml, &labels))
}

pub(super) async fn list(call: Call<'_>) -> Reply {
    let providers = call.identity.providers_within(Duration::ZERO).await?;
    let members = providers.iter().map(|provider| Xml::new().text("Arn", provider.arn()));
    Ok(call.list("OpenIDConnectProviderList", members))
}

pub(super) async fn edit_audiences(call: Call<'_>, edit: Edit) -> Reply {
    let Provider { name, mut settings, .. } = requested(call).await?;
    let id = call.parameters.require("ClientID")?;
    if edit == Edit::Remove && settings.client_id.as_deref() == Some(id) {
        return Err(Failure::invalid(
            "the console signs in with this client ID; change it with `trellis provider set`",
        ));
    }
    settings.audiences.retain(|audience| audience != id);
    settings.audiences.extend((edit == Edit::Add).then(|| id.to_owned()));
    call.identity.change_provider(&name, ProviderChange { settings, ..ProviderChange::default() }).await?;
    Ok(Xml::new())
}

/// Thumbprints are ignored, because certificates are verified against certificate authorities.
pub(super) async fn update_thumbprint(call: Call<'_>) -> Reply {
    requested(call).await?;
    Ok(Xml::new())
}

pub(super) async fn delete(call: Call<'_>) -> Reply {
    call.identity.remove_provider(&requested(call).await?.name).await?;
    Ok(Xml::new())
}

/// The provider in the parameter `OpenIDConnectProviderArn`.
pub(super) async fn requested(call: Call<'_>) -> Result<Provider, Failure> {
    let reference = call.parameters.require("OpenIDConnectProviderArn")?;
    let issuer = arn::provider_issuer(reference);
    let providers = call.identity.providers_within(Duration::ZERO).await?;
    let provider = providers.iter().find(|provider| Some(arn::issuer_name(&provider.settings.issuer)) == issuer);
    let missing = || Failure::not_found(format!("there is no provider {}", quoted(reference)));
    Ok(Provider::clone(provider.ok_or_else(missing)?))
}

/// A name for a provider that is created through IAM, where providers have none: its host, and a digest of the rest.
fn provider_name(issuer: &str) -> String {
    const HOST_MAX_CHARS: usize = 55;
    let name = arn::issuer_name(issuer);
    let is_plain = |character: &char| character.is_ascii_alphanumeric() || "-.".contains(*character);
    let host: String = name.chars().take_while(is_plain).take(HOST_MAX_CHARS).collect();
    if host == name { host } else { format!("{host}-{}", short_digest(name, 4)) }
}
