//! The policy and the CORS, lifecycle and website configurations of a bucket, which the admin API calls its
//! *documents*.

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::front::document::Kind;
use trellis_s3api::settings::SettingsChange;
use trellis_s3api::settings::access::{keys_in_policy, policy_warnings};
use trellis_s3api::settings::exposure::rejects_public_policies;
use trellis_s3api::store::{ObjectStore, Origin};

use crate::context::AdminContext;
use crate::error::AdminError;

/// Documents of a bucket. In a request, an empty string removes a document, and an omitted one stays unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Documents {
    /// The bucket policy, as JSON text.
    pub policy: Option<String>,
    /// The CORS configuration, as XML. A request can also use the JSON format of the AWS CLI.
    pub cors: Option<String>,
    /// The lifecycle configuration, as XML. A request can also use the JSON format of the AWS CLI.
    pub lifecycle: Option<String>,
    /// The website configuration, as XML. A request can also use the JSON format of the AWS CLI.
    pub website: Option<String>,
}

/// The documents of a bucket, and the state that affects a new policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketDocuments {
    /// The documents, each of which is null if it is not set.
    pub documents: Documents,
    /// The IDs of the access keys that the policy applies to, in ascending order.
    pub policy_keys: Vec<String>,
    /// Whether the public access block rejects a public policy.
    pub rejects_public_policies: bool,
    /// The statements of the policy that protect less than they appear to, such as a `Deny` without its version action.
    pub policy_warnings: Vec<String>,
    /// Whether the lifecycle rules are paused after a forced layout, until they are written again or confirmed.
    pub lifecycle_paused: bool,
}

/// A request to resume the lifecycle rules that a forced layout has paused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfirmLifecycle {
    /// The lifecycle configuration that was reviewed, exactly as the route `documents` returned it.
    pub lifecycle: String,
}

impl Documents {
    pub fn from_fn(mut text: impl FnMut(Kind) -> Option<String>) -> Documents {
        Documents {
            policy: text(Kind::Policy),
            cors: text(Kind::Cors),
            lifecycle: text(Kind::Lifecycle),
            website: text(Kind::Website),
        }
    }

    /// The documents that are present.
    pub fn present(&self) -> Vec<(Kind, &str)> {
        let documents = [
            (Kind::Policy, &self.policy),
            (Kind::Cors, &self.cors),
            (Kind::Lifecycle, &self.lifecycle),
            (Kind::Website, &self.website),
        ];
        let documents = documents.into_iter();
        documents.filter_map(|(kind, text)| Some((kind, text.as_deref()?))).collect()
    }
}

pub(crate) async fn show(context: &AdminContext, bucket: &BucketInfo) -> Result<BucketDocuments, AdminError> {
    let settings = context.buckets().settings_uncached(bucket).await?;
    Ok(BucketDocuments {
        documents: Documents::from_fn(|kind| settings.get(kind.setting()).map(str::to_owned)),
        policy_keys: keys_in_policy(bucket, &settings).into_iter().map(|key| key.0).collect(),
        rejects_public_policies: rejects_public_policies(bucket, &settings),
        policy_warnings: policy_warnings(bucket, &settings),
        lifecycle_paused: context.buckets().is_lifecycle_paused(bucket).await?,
    })
}

#[boxed]
pub(crate) async fn confirm_lifecycle(
    context: &AdminContext,
    bucket: &BucketInfo,
    reviewed: ConfirmLifecycle,
) -> Result<BucketDocuments, AdminError> {
    let result = context.buckets().confirm_lifecycle(bucket, reviewed.lifecycle).await;
    if result == Err(StoreError::PreconditionFailed) {
        let message = format!(
            "the lifecycle rules of bucket {} differ from those that were reviewed; review them again",
            bucket.name
        );
        return Err(AdminError::conflict(message));
    }
    result?;
    show(context, bucket).await
}

/// Changes all documents atomically.
#[boxed]
pub(crate) async fn set(
    context: &AdminContext,
    bucket: &BucketInfo,
    documents: Documents,
) -> Result<BucketDocuments, AdminError> {
    let store = context.store();
    let settings = store.buckets.settings_uncached(bucket).await?;
    let mut change = SettingsChange::new();
    for (kind, text) in documents.present() {
        let text = (!text.is_empty()).then_some(text);
        let document_change = kind.change(store, bucket, &settings, text).await;
        change.extend(
            document_change
                .map_err(|error| AdminError::new(error.status, format!("{}: {error}", kind.setting().name())))?,
        );
    }
    let origin = Origin::new(bucket.owner.clone());
    store.change_settings(&origin, bucket, change).await?;
    show(context, bucket).await
}
