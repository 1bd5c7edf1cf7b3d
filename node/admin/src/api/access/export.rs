//! The routes of `trellis export`. The one that returns secrets uses POST, so that it appears in the audit trail.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_s3api::error::StoreError;
use trellis_store::KeyReport;

use crate::context::AdminContext;
use crate::error::AdminError;

/// The secrets that applications and identity providers share with the cluster.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExportedCredentials {
    /// The secret of each access key, by its ID.
    pub keys: BTreeMap<String, String>,
    /// The client secret of each identity provider that has one, by its name.
    pub client_secrets: BTreeMap<String, String>,
    /// The bearer token of each identity provider that has one, by its name.
    pub bearer_tokens: BTreeMap<String, String>,
    /// The IDs of the keys whose secrets are omitted, because a revoked node may know them.
    pub exposed_keys: Vec<String>,
}

pub(crate) async fn keys(context: &AdminContext) -> Result<Vec<KeyReport>, StoreError> {
    context.access_keys().list_key_reports().await
}

pub(crate) async fn secrets(context: &AdminContext) -> Result<ExportedCredentials, AdminError> {
    let store = context.store();
    let mut credentials = ExportedCredentials::default();
    for key in store.export_key_secrets().await? {
        // Another cluster could not tell that such a secret is compromised.
        if store.is_exposed_key(&key.id, Some(&key.secret)).await? {
            credentials.exposed_keys.push(key.id.0);
        } else {
            credentials.keys.insert(key.id.0, key.secret.0);
        }
    }
    let identity = context.identity();
    for provider in identity.providers().await? {
        let named = |secret: String| (provider.name.clone(), secret);
        credentials.client_secrets.extend(identity.client_secret(&provider)?.map(named));
        credentials.bearer_tokens.extend(identity.bearer_token(&provider)?.map(named));
    }
    Ok(credentials)
}
