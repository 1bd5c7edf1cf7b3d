//! The file that ends a migration. It gives each bucket to its owner, and publishes the websites.

use std::collections::BTreeMap;

use trellis_admin::check_key_id;

use super::{BucketPermissions, Description, Inventory, Key, declare_bucket, enumerate};
use crate::terminal::output::counted;

const HEADER: [&str; 4] = [
    "Apply this file after the last mirror, and before clients start. Each import replaces it.",
    "An owner can do more than in Garage: it can publish objects, create keys for its bucket, and enable Object Lock.",
    "With `public = true`, anyone can read every object of a website, also through the S3 port.",
    "`write = []` removes the grant that the previous owner would keep. Imported keys have policies instead.",
];

/// The final state of the cluster.
pub(in crate::transfer) struct Handover {
    pub(in crate::transfer) description: Description,
    /// A sentence on how this state differs from the initial one.
    pub(in crate::transfer) effects: String,
    /// Names the buckets without an evident owner. They are no omission, because every key keeps its permissions.
    pub(in crate::transfer) warning: Option<String>,
}

impl Handover {
    /// Adds the buckets to a description of the keys. `owner` is the key that owns them during the migration.
    pub(super) fn new(mut description: Description, inventory: &Inventory, owner: &str) -> Handover {
        let candidates = keys_with_all_permissions(&inventory.keys);
        let mut transferred = 0;
        let mut kept = Vec::new();
        let mut published = Vec::new();
        for bucket in &inventory.buckets {
            let Some(mut declared) = declare_bucket(bucket, owner) else { continue };
            let all = candidates.get(bucket.id.as_str()).map_or(&[][..], Vec::as_slice);
            let others: Vec<&str> = all.iter().copied().filter(|id| *id != owner).collect();
            match others[..] {
                [] if all.contains(&owner) => {}
                // A key with an invalid ID is not imported.
                [id] if check_key_id(id).is_ok() => {
                    id.clone_into(&mut declared.owner);
                    declared.write = Some(Vec::new());
                    transferred += 1;
                }
                // An owner can lock out the other keys, so none of several is chosen.
                _ => kept.push(declared.name.clone()),
            }
            // `false` closes a site that an earlier final file has published.
            declared.public = Some(bucket.website_access);
            published.extend(bucket.website_access.then(|| declared.name.clone()));
            description.add(&declared);
        }
        let warning = enumerate("bucket", "buckets", &kept).map(|buckets| {
            format!(
                "the final file leaves {buckets} with the key {owner}, because no other key, or more than one, has the \
                 read, write and owner permissions there; choose an owner with `trellis bucket allow BUCKET --key KEY \
                 --owner` after you have applied it"
            )
        });
        for line in HEADER {
            description.comment(line);
        }
        if let Some(warning) = &warning {
            description.comment(&format!("Warning: {warning}"));
        }
        let effects = format!(
            "It transfers {}, and publishes {}.",
            counted(transferred, "bucket to its owner", "buckets to their owners"),
            enumerate("the website", "websites", &published).as_deref().unwrap_or("nothing")
        );
        Handover { description, effects, warning }
    }
}

/// The IDs of the keys with all three permissions, by the ID of the bucket.
fn keys_with_all_permissions(keys: &[Key]) -> BTreeMap<&str, Vec<&str>> {
    let mut found: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for key in keys {
        for bucket in &key.buckets {
            if let BucketPermissions { read: true, write: true, owner: true } = bucket.permissions {
                found.entry(&bucket.id).or_default().push(&key.access_key_id);
            }
        }
    }
    found
}
