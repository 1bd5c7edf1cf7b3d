//! Describes one bucket of a running cluster.

use serde_json::{Value, json};
use trellis_admin::{
    BucketConfiguration, BucketDocuments, BucketRedundancy, BucketReport, BucketSummary, BucketVersioning, Client,
    ClientError, ListedBucket, VersioningStatus,
};
use trellis_s3api::bucket::EVERYONE;
use trellis_s3api::settings::consistency::Consistency;
use trellis_s3api::settings::exposure::PublicThrough;
use trellis_store::KeyReport;

use super::cluster::References;
use super::description::{Description, Table};
use super::principals;

/// The number of settings in a complete public access block.
const BLOCK_SETTINGS: usize = 4;

pub(super) async fn add(
    node: &mut Client,
    listed: &ListedBucket,
    keys: &[KeyReport],
    references: &References,
    description: &mut Description,
) -> Result<(), ClientError> {
    let bucket = &listed.summary;
    let name = &listed.summary.name;
    let Some(owner) = references.get(&bucket.owner) else {
        description.omit(format!("bucket {name} is omitted, because its owner {} does not exist", bucket.owner));
        return Ok(());
    };
    let versioning: BucketVersioning = node.get(&format!("/v1/buckets/{name}")).await?;
    let configuration: BucketConfiguration = node.get(&format!("/v1/buckets/{name}/configuration")).await?;
    let stored: BucketDocuments = node.get(&format!("/v1/buckets/{name}/documents")).await?;
    let mut omit = |what: String| description.omit(format!("bucket {name}: {what}"));

    let mut table = Table::new("[[bucket]]");
    table.set("name", name.as_str()).set("owner", owner.as_str());
    let mut readers = Vec::new();
    let mut writers = Vec::new();
    for permission in bucket.rights.iter().filter(|permission| permission.key != EVERYONE) {
        match (references.get(&permission.key), permission.writes) {
            (Some(key), true) => writers.push(key.as_str()),
            (Some(key), false) => readers.push(key.as_str()),
            (None, _) => omit(format!(
                "the permission of the deleted or suspended key {} is omitted, so applying the file revokes it",
                permission.key
            )),
        }
    }
    readers.sort_unstable();
    writers.sort_unstable();
    table.set("read", readers).set("write", writers);
    table.set("public", bucket.public_through.contains(&PublicThrough::Permission).then_some(true));
    // Even an absent block is stated, because a new bucket would otherwise get the default one.
    let block = match configuration.public_access_block.len() {
        0 => json!(false),
        BLOCK_SETTINGS => json!(true),
        _ => json!(configuration.public_access_block),
    };
    table.set("block_public_access", block);
    table.set("aliases", (!bucket.aliases.is_empty()).then(|| bucket.aliases.clone()));
    let objects = bucket.quota.objects;
    let bytes = bucket.quota.bytes.map(|bytes| format!("{bytes}B"));
    let has_quota = objects.is_some() || bytes.is_some();
    table.set("quota", has_quota.then(|| json!({ "objects": objects, "bytes": bytes })));
    set_versioning(&mut table, bucket, versioning);
    if listed.redundancy == BucketRedundancy::Coded {
        // Without a code, the bucket has full copies, and another cluster would reject the setting.
        let report: BucketReport = node.get(&format!("/v1/buckets/{name}")).await?;
        table.set("redundancy", json!(report.erasure_code.map(|_| listed.redundancy)));
    }
    if bucket.consistency != Consistency::initial(bucket.content_addressing.is_some()) {
        table.set("consistency", consistency(&bucket.consistency));
    }

    let documents = &stored.documents;
    let policy = documents.policy.as_ref().and_then(|policy| {
        let (text, stale_names) = principals::without_stale(policy, bucket, &stored.policy_keys, keys);
        for stale_name in stale_names {
            omit(format!("the principal {stale_name} is omitted from the policy, because that key no longer exists"));
        }
        text
    });
    table.set("policy", policy).set("cors", documents.cors.clone());
    table.set("website", documents.website.clone());
    // Applying the rules would resume them.
    table.set("lifecycle", documents.lifecycle.clone().filter(|_| !stored.lifecycle_paused));
    if stored.lifecycle_paused {
        omit("the lifecycle rules are omitted, because they are paused after a forced layout".to_owned());
    }
    let settings = other_settings(&configuration);
    if !settings.is_empty() {
        omit(format!("`trellis mirror` copies these settings, which are omitted: {}", settings.join(", ")));
    }
    description.add(table);
    Ok(())
}

fn set_versioning(table: &mut Table, bucket: &BucketSummary, state: BucketVersioning) {
    if let Some(addressing) = bucket.content_addressing {
        table.set("content_addressed", true).set("allow_delete", addressing.allow_delete);
        return;
    }
    table.set("versioning", state.versioning == Some(VersioningStatus::Enabled));
    if let Some(lock) = state.object_lock {
        table.set("object_lock", true).set("default_retention", json!(lock.default_retention));
    }
}

fn consistency(modes: &Consistency) -> Value {
    let offline = match modes.offline_s {
        0 => "none".to_owned(),
        seconds => format!("{seconds}s"),
    };
    json!({
        "mode": modes.mode,
        "per_request": modes.per_request,
        "max_stale": format!("{}s", modes.max_stale_s),
        "offline": offline,
        "offline_signed": modes.offline_signed,
    })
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
