//! Describes one bucket of a running cluster.

use trellis_admin::{
    BucketConfiguration, BucketRedundancy, Client, ClientError, DefaultRetention, Documents, ListedBucket,
    VersioningStatus, routes,
};
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::EVERYONE;
use trellis_s3api::settings::consistency::Consistency;
use trellis_s3api::settings::exposure::PublicThrough;
use trellis_s3api::settings::quota::Quota;

use super::cluster::Keys;
use super::description::Description;
use super::principals;
use crate::declared::{DeclaredBucket, DeclaredConsistency, DeclaredQuota, DeclaredRetention, DocumentSource};

/// Returns `None` if the bucket is omitted. `has_code` is whether the layout has an erasure code.
pub(super) async fn declare(
    node: &mut Client,
    listed: &ListedBucket,
    keys: &Keys<'_>,
    has_code: bool,
    description: &mut Description,
) -> Result<Option<DeclaredBucket>, ClientError> {
    let bucket = &listed.summary;
    let name = &listed.summary.name;
    // A role gets a new ID in another cluster.
    let reference = |id: &String| {
        let report = keys.get(id)?;
        Some(if report.role { report.key.name.clone() } else { id.clone() })
    };
    let Some(owner) = reference(&bucket.owner) else {
        description.omit(format!("bucket {name} is omitted, because its owner {} does not exist", bucket.owner));
        return Ok(None);
    };
    // Unlike `GetBucket`, these routes do not list all keys and bucket names.
    let configuration = node.send(routes::GetConfiguration { bucket: name }).await?;
    let stored = node.send(routes::GetDocuments { bucket: name }).await?;
    let mut omit = |what: String| description.omit(format!("bucket {name}: {what}"));

    let mut readers = Vec::new();
    let mut writers = Vec::new();
    for permission in bucket.rights.iter().filter(|permission| permission.key != EVERYONE) {
        match (reference(&permission.key), permission.writes) {
            (Some(key), true) => writers.push(key),
            (Some(key), false) => readers.push(key),
            (None, _) => omit(format!(
                "the permission of the deleted or suspended key {} is omitted, so applying the file revokes it",
                permission.key
            )),
        }
    }
    readers.sort_unstable();
    writers.sort_unstable();

    let Documents { policy, cors, lifecycle, website } = stored.documents;
    let policy = policy.and_then(|policy| {
        let (text, stale_names) = principals::without_stale(&policy, bucket, &stored.policy_keys, keys);
        for stale_name in stale_names {
            omit(format!("the principal {stale_name} is omitted from the policy, because that key no longer exists"));
        }
        text
    });
    if stored.lifecycle_paused {
        omit("the lifecycle rules are omitted, because they are paused after a forced layout".to_owned());
    }
    let settings = other_settings(&configuration);
    if !settings.is_empty() {
        omit(format!("`trellis mirror` copies these settings, which are omitted: {}", settings.join(", ")));
    }

    let Quota { objects, bytes } = bucket.quota;
    let addressing = bucket.content_addressing;
    // A content-addressed bucket has no versioning to declare.
    let object_lock = configuration.object_lock.filter(|_| addressing.is_none());
    let retention = object_lock.and_then(|lock| lock.default_retention);
    let blocks = |setting: &str| configuration.public_access_block.iter().any(|name| name == setting);
    // Without a code, the bucket has full copies, and another cluster would reject the setting.
    let is_coded = listed.redundancy == BucketRedundancy::Coded && has_code;
    let has_read_modes = bucket.consistency != Consistency::initial(addressing.is_some());
    Ok(Some(DeclaredBucket {
        name: name.clone(),
        owner,
        read: Some(readers),
        write: Some(writers),
        public: bucket.public_through.contains(&PublicThrough::Permission).then_some(true),
        // Even an absent block is stated, because a new bucket would otherwise get the default one.
        block_public_access: Some(PublicAccessBlock::from_fn(blocks)),
        quota: (bucket.quota != Quota::default()).then_some(DeclaredQuota { objects, bytes }),
        aliases: bucket.aliases.clone(),
        versioning: addressing.is_none().then_some(configuration.versioning == Some(VersioningStatus::Enabled)),
        object_lock: object_lock.is_some().then_some(true),
        default_retention: retention.map(declare_retention),
        content_addressed: addressing.is_some().then_some(true),
        allow_delete: addressing.map(|addressing| addressing.allow_delete),
        consistency: has_read_modes.then(|| declare_consistency(bucket.consistency)),
        redundancy: is_coded.then_some(BucketRedundancy::Coded),
        policy: policy.map(DocumentSource::Text),
        cors: cors.map(DocumentSource::Text),
        // Applying the rules would resume them.
        lifecycle: lifecycle.filter(|_| !stored.lifecycle_paused).map(DocumentSource::Text),
        website: website.map(DocumentSource::Text),
    }))
}

fn declare_retention(DefaultRetention { mode, days, years }: DefaultRetention) -> DeclaredRetention {
    DeclaredRetention { mode: Some(mode), days, years }
}

fn declare_consistency(modes: Consistency) -> DeclaredConsistency {
    let Consistency { mode, per_request, max_stale_s, offline_s, offline_signed } = modes;
    DeclaredConsistency {
        mode: Some(mode),
        per_request,
        max_stale: Some(max_stale_s),
        offline: Some(offline_s),
        offline_signed,
    }
}

/// The names of the configured settings that `trellis apply` cannot declare.
fn other_settings(configuration: &BucketConfiguration) -> Vec<&'static str> {
    let settings = [
        ("ACL", !configuration.acl.is_empty()),
        ("default encryption", configuration.encryption.is_some() || configuration.blocks_customer_keys),
        ("event notifications", configuration.notification.is_some()),
        ("object ownership", configuration.ownership.is_some()),
        ("tags", !configuration.tags.is_empty()),
    ];
    settings.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect()
}
