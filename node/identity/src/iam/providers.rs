//! The IAM actions for OpenID Connect providers.
//!
//! Thumbprints are ignored, because certificates are verified against certificate authorities.

use std::time::Duration;

use trellis_env::hex::hex;
use trellis_s3api::front::query_protocol::{Parameters, QueryError, Xml, iso_time};

use super::list;
use crate::jwt::quoted;
use crate::{Identity, IdentityError, NewProvider, Provider, ProviderChange, ProviderSettings, arn};

impl Identity {
    pub(super) async fn iam_provider_action(&self, action: &str, parameters: &Parameters) -> Result<Xml, QueryError> {
        let provider = match action {
            "CreateOpenIDConnectProvider" => return self.iam_create_provider(parameters).await,
            "ListOpenIDConnectProviders" => {
                let providers = self.providers_within(Duration::ZERO).await?;
                let members = providers.iter().map(|provider| Xml::new().text("Arn", provider.arn()));
                return Ok(list("OpenIDConnectProviderList", members));
            }
            _ => self.iam_provider(parameters).await?,
        };
        match action {
            "GetOpenIDConnectProvider" => return Ok(provider_xml(&provider)),
            "ListOpenIDConnectProviderTags" => return Ok(list("Tags", [])),
            "DeleteOpenIDConnectProvider" => self.remove_provider(&provider.name).await?,
            "AddClientIDToOpenIDConnectProvider" | "RemoveClientIDFromOpenIDConnectProvider" => {
                let id = parameters.require("ClientID")?;
                self.iam_set_audience(provider, id, action.starts_with("Add")).await?;
            }
            _ => debug_assert_eq!(action, "UpdateOpenIDConnectProviderThumbprint"),
        }
        Ok(Xml::new())
    }

    async fn iam_set_audience(&self, provider: Provider, id: &str, is_accepted: bool) -> Result<(), IdentityError> {
        let mut settings = provider.settings;
        if !is_accepted && settings.client_id.as_deref() == Some(id) {
            let text = "the console signs in with this client ID; change it with `trellis provider set`";
            return Err(IdentityError::Invalid(text.to_owned()));
        }
        settings.audiences.retain(|audience| audience != id);
        settings.audiences.extend(is_accepted.then(|| id.to_owned()));
        let change = ProviderChange { settings, ..ProviderChange::default() };
        self.change_provider(&provider.name, change).await.map(drop)
    }

    async fn iam_create_provider(&self, parameters: &Parameters) -> Result<Xml, QueryError> {
        let issuer = parameters.require("Url")?;
        let settings = ProviderSettings {
            issuer: issuer.to_owned(),
            audiences: parameters.members("ClientIDList").into_iter().map(str::to_owned).collect(),
            ..ProviderSettings::default()
        };
        let request = NewProvider { name: provider_name(issuer), settings, ..NewProvider::default() };
        let provider = self.add_provider(request).await?;
        Ok(Xml::new().text("OpenIDConnectProviderArn", provider.arn))
    }

    async fn iam_provider(&self, parameters: &Parameters) -> Result<Provider, QueryError> {
        let reference = parameters.require("OpenIDConnectProviderArn")?;
        let issuer = arn::provider_issuer(reference);
        let providers = self.providers_within(Duration::ZERO).await?;
        let provider = providers.iter().find(|provider| Some(arn::issuer_name(&provider.settings.issuer)) == issuer);
        let missing = || IdentityError::NotFound(format!("there is no provider {}", quoted(reference)));
        Ok(Provider::clone(provider.ok_or_else(missing)?))
    }
}

fn provider_xml(provider: &Provider) -> Xml {
    let audiences = provider.settings.audiences.iter().chain(&provider.settings.client_id);
    Xml::new()
        .text("Url", arn::issuer_name(&provider.settings.issuer))
        .element("ClientIDList", audiences.fold(Xml::new(), |list, id| list.text("member", id)))
        .element("ThumbprintList", Xml::new())
        .text("CreateDate", iso_time(provider.created_ms))
}

/// A name for a provider that is created through IAM, where providers have none: its host, and a digest of the rest.
fn provider_name(issuer: &str) -> String {
    const HOST_MAX_CHARS: usize = 55;
    let name = arn::issuer_name(issuer);
    let is_plain = |character: &char| character.is_ascii_alphanumeric() || "-.".contains(*character);
    let host: String = name.chars().take_while(is_plain).take(HOST_MAX_CHARS).collect();
    if host == name {
        host
    } else {
        format!("{host}-{}", hex(&aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, name.as_bytes()).as_ref()[..4]))
    }
}
