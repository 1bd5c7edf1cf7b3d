//! The two files of an import.

use serde_json::{Value, json};

use super::{Conversion, Inventory};
use crate::declared::DeclaredState;

/// A key with these permissions in the bucket with the ID 1.
fn key(id: &str, name: &str, permissions: &str, aliases: &[&str]) -> Value {
    let [read, write, owner] = ["read", "write", "owner"].map(|name| permissions.contains(name));
    json!({
        "accessKeyId": id, "name": name, "secretAccessKey": "hidden secret", "permissions": { "createBucket": false },
        "buckets": [{
            "id": "1", "globalAliases": aliases, "localAliases": [],
            "permissions": { "read": read, "write": write, "owner": owner },
        }],
    })
}

fn bucket(id: &str, aliases: &[&str], is_website: bool) -> Value {
    json!({ "id": id, "globalAliases": aliases, "quotas": { "maxObjects": 7 }, "websiteAccess": is_website })
}

fn inventory(keys: &[Value], buckets: &[Value]) -> Inventory {
    Inventory {
        keys: serde_json::from_value(json!(keys)).unwrap(),
        buckets: serde_json::from_value(json!(buckets)).unwrap(),
    }
}

fn convert(keys: &[Value], buckets: &[Value]) -> Conversion {
    inventory(keys, buckets).describe("admin", None, &DeclaredState::default()).unwrap()
}

#[test]
fn international_domain_name_stays_an_alias() {
    let parsed = convert(&[], &[bucket("1", &["zoo", "xn--mller-kva.example"], false)]).initial.parsed();
    assert_eq!(parsed["bucket"][0]["name"], "zoo");
    assert_eq!(parsed["bucket"][0]["aliases"][0], "xn--mller-kva.example");
}

#[test]
fn only_the_final_file_publishes_websites_and_both_have_quotas() {
    let buckets = [bucket("1", &["blog"], true), bucket("2", &["photos"], false), bucket("3", &["shop"], true)];
    let Conversion { initial, handover, .. } = convert(&[], &buckets);
    assert!(initial.omissions().is_empty());
    assert!(handover.effects.ends_with("publishes 2 websites (blog, shop)."), "{}", handover.effects);
    let [first, last] = [initial.parsed(), handover.description.parsed()];
    for (index, is_public) in [true, false, true].into_iter().enumerate() {
        assert!(first["bucket"][index].get("public").is_none());
        assert_eq!(last["bucket"][index]["public"], is_public);
        assert!([&first, &last].iter().all(|file| file["bucket"][index]["quota"]["objects"] == 7));
    }
}

#[test]
fn final_owner_is_the_only_other_key_with_all_permissions() {
    const ALL: &str = "read write owner";
    for (keys, expected) in [
        (vec![("GK1", ALL), ("GK2", "read write")], "GK1"),
        (vec![("GK1", "read owner"), ("GK2", "write owner"), ("GK3", "read write")], "admin"),
        (vec![("GK1", ALL), ("GK2", ALL)], "admin"),
        (vec![], "admin"),
    ] {
        let keys = keys.into_iter().chain([("GKsource", ALL)]);
        let keys: Vec<Value> = keys.map(|(id, permissions)| key(id, "app", permissions, &["blog"])).collect();
        let inventory = inventory(&keys, &[bucket("1", &["blog"], false)]);
        let Conversion { initial, handover, .. } =
            inventory.describe("admin", Some("GKsource"), &DeclaredState::default()).unwrap();
        let [first, last] = [initial.parsed(), handover.description.parsed()];
        assert_eq!(first["bucket"][0]["owner"], "admin");
        assert_eq!(last["bucket"][0]["owner"], expected);
        assert_eq!(last["bucket"][0].get("write").is_some(), expected != "admin");
        assert_eq!(handover.warning.is_some(), expected == "admin");
        assert!(initial.omissions().is_empty() && first["key"] == last["key"] && first["policy"] == last["policy"]);
    }
}

#[test]
fn repeated_import_keeps_the_names_of_buckets_and_keys() {
    let import = |key_name: &str, aliases: &[&str], earlier: &DeclaredState| {
        let inventory = inventory(&[key("GK1", key_name, "read", aliases)], &[bucket("1", aliases, false)]);
        inventory.describe("admin", None, earlier).unwrap().initial
    };
    let first = import("anna", &["www", "photos"], &DeclaredState::default());
    let earlier = DeclaredState::parse(first.render("secrets").as_bytes()).unwrap();
    let second = import("renamed", &["www", "album", "photos"], &earlier).parsed();
    assert_eq!(second["bucket"][0]["name"], "photos");
    assert_eq!(second["bucket"][0]["aliases"], json!(["album", "www"]));
    assert!(second["key"] == first.parsed()["key"] && second["policy"] == first.parsed()["policy"], "{second}");
    // Another bucket may get a name that this one has lost.
    assert_eq!(import("anna", &["album"], &earlier).parsed()["bucket"][0]["name"], "album");
}

#[test]
fn key_with_the_name_of_the_owner_does_not_become_the_owner() {
    let description = convert(&[key("GK1", "admin", "", &[])], &[]).initial;
    assert_eq!(description.parsed()["key"][0]["name"], "GK1");
    assert_eq!(description.omissions().len(), 1);
}
