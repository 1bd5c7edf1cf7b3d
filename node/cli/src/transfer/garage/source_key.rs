//! Checks that one Garage key reaches every bucket, because Garage has no root key with which a mirror could.

use trellis_admin::bucket_name;

use super::{Bucket, Description, Key, enumerate, own_name, valid_names};

/// Reports why a mirror with `key` would omit buckets or their settings, and returns the commands that resolve that.
pub(super) fn check(key: &Key, keys: &[Key], buckets: &[Bucket], description: &mut Description) -> Vec<String> {
    let id = &key.access_key_id;
    let mut commands = Vec::new();
    let mut denied = Vec::new();
    let mut hidden = Vec::new();
    for bucket in buckets {
        let name = own_name(&bucket.global_aliases).unwrap_or(&bucket.id);
        // The import reports such a bucket even without a source key.
        if own_name(&bucket.global_aliases).is_none() {
            commands.push(format!("garage bucket alias {name} {}", free_name(bucket, keys, buckets)));
        }
        let granted = key.buckets.iter().find(|granted| granted.id == bucket.id);
        // Only an owner can read the CORS and website configurations.
        if !granted.is_some_and(|granted| granted.permissions.read && granted.permissions.owner) {
            denied.push(name);
            commands.push(format!("garage bucket allow --read --owner {name} --key {id}"));
        }
        // A local alias takes precedence, so the mirror would copy the other bucket under this name.
        let others = key.buckets.iter().filter(|other| other.id != bucket.id);
        for alias in others.flat_map(|other| &other.local_aliases) {
            if valid_names(&bucket.global_aliases).any(|name| name == alias) {
                hidden.push(alias);
                commands.push(format!("garage bucket unalias --local {id} {alias}"));
            }
        }
    }
    if let Some(buckets) = enumerate("bucket", "buckets", &denied) {
        description.omit(format!("the source key {id} lacks the read or owner permission in {buckets}"));
    }
    if let Some(buckets) = enumerate("bucket", "buckets", &hidden) {
        description.omit(format!("the local aliases of the source key {id} hide {buckets}"));
    }
    commands
}

/// A global alias for a bucket that has none. If possible, it is a local alias, so that its application keeps working.
fn free_name(bucket: &Bucket, keys: &[Key], buckets: &[Bucket]) -> String {
    let grants = keys.iter().flat_map(|key| &key.buckets);
    let mut aliases = grants.filter(|grant| grant.id == bucket.id).flat_map(|grant| &grant.local_aliases);
    let is_taken = |alias: &String| buckets.iter().any(|other| other.global_aliases.contains(alias));
    let alias = aliases.find(|alias| bucket_name(alias).is_ok() && !is_taken(alias));
    alias.cloned().unwrap_or_else(|| format!("bucket-{:.16}", bucket.id))
}

pub(super) fn advice(id: &str, commands: &[String]) -> String {
    if commands.is_empty() {
        return format!("The key {id} has the read and owner permissions in every bucket that Garage has now.");
    }
    format!(
        "Before the mirror, run these commands on a Garage node, and repeat the import:\n  {}",
        commands.join("\n  ")
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::{Conversion, Inventory};
    use crate::declared::DeclaredState;

    /// The key `GK1` with these grants, and the buckets `photos` and `thesis`, whose IDs are their initials.
    fn inventory(grants: &[Value]) -> Inventory {
        let key = json!({
            "accessKeyId": "GK1", "name": "mover", "secretAccessKey": "hidden secret",
            "permissions": { "createBucket": false }, "buckets": grants,
        });
        let bucket = |name: &str| json!({ "id": name[..1], "globalAliases": [name], "quotas": {} });
        Inventory {
            keys: vec![serde_json::from_value(key).unwrap()],
            buckets: serde_json::from_value(json!([bucket("photos"), bucket("thesis")])).unwrap(),
        }
    }

    fn describe(inventory: Inventory) -> Conversion {
        inventory.describe("admin", Some("GK1"), &DeclaredState::default()).unwrap()
    }

    fn grant(id: &str, permissions: &str, local_aliases: &[&str]) -> Value {
        let [read, write, owner] = ["read", "write", "owner"].map(|name| permissions.contains(name));
        json!({
            "id": id, "globalAliases": [], "localAliases": local_aliases,
            "permissions": { "read": read, "write": write, "owner": owner },
        })
    }

    #[test]
    fn each_bucket_that_the_key_cannot_copy_gets_a_warning_and_a_command() {
        let photos = grant("p", "read owner", &[]);
        let thesis = grant("t", "read owner", &["thesis"]);
        let allow = Some("garage bucket allow --read --owner thesis --key GK1");
        let unalias = Some("garage bucket unalias --local GK1 thesis");
        for (grants, command) in [
            (vec![photos.clone()], allow),
            (vec![photos.clone(), grant("t", "read write", &[])], allow),
            (vec![photos.clone(), grant("t", "write owner", &[])], allow),
            (vec![grant("p", "read owner", &["thesis"]), grant("t", "read owner", &[])], unalias),
            (vec![photos, thesis], None),
        ] {
            let Conversion { initial, advice, .. } = describe(inventory(&grants));
            let commands: Vec<&str> = advice.lines().filter_map(|line| line.strip_prefix("  ")).collect();
            assert_eq!(commands, command.as_slice());
            assert_eq!(initial.omissions().len(), commands.len());
            assert_eq!(advice.contains("in every bucket"), command.is_none(), "{advice}");
        }
    }

    #[test]
    fn buckets_with_the_same_obstacle_share_one_warning() {
        let Conversion { initial, advice, .. } = describe(inventory(&[]));
        let warning = "the source key GK1 lacks the read or owner permission in 2 buckets (photos, thesis)";
        assert_eq!(initial.omissions(), [warning]);
        assert_eq!(advice.matches("garage bucket allow").count(), 2);
    }

    #[test]
    fn bucket_without_a_global_alias_gets_a_command_that_adds_one() {
        for (local_alias, expected) in [("mine", "mine"), ("photos", "bucket-t")] {
            let mut inventory = inventory(&[grant("p", "read owner", &[]), grant("t", "read owner", &[local_alias])]);
            inventory.buckets[1].global_aliases.clear();
            let Conversion { initial, advice, .. } = describe(inventory);
            assert!(initial.omissions().concat().contains("omits bucket t "), "{:?}", initial.omissions());
            assert!(advice.contains(&format!("garage bucket alias t {expected}")), "{advice}");
        }
    }

    #[test]
    fn source_key_must_exist_and_is_imported_only_as_the_owner() {
        let earlier = DeclaredState::default();
        assert!(inventory(&[]).describe("admin", Some("GK2"), &earlier).is_err());
        for (owner, source_key, is_imported) in
            [("admin", Some("GK1"), false), ("GK1", Some("GK1"), true), ("admin", None, true)]
        {
            let description = inventory(&[]).describe(owner, source_key, &earlier).unwrap().initial;
            assert_eq!(description.parsed()["key"].is_array(), is_imported);
        }
    }
}
