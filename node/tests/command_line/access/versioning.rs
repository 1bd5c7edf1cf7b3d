//! The commands for versioning, Object Lock and point-in-time restore.

use serde_json::json;

use super::Node;
use crate::support::trellis;

#[test]
fn versioning_lock_and_restore_ask_for_confirmation_and_take_effect() {
    let node = Node::start();
    assert!(node.error("bucket restore photos --to 1h").contains("trellis bucket versioning photos enable"));
    node.run("bucket versioning photos enable");
    node.as_owner("PUT /photos/2025/a", &[], "original");
    let preview = node.json("bucket restore photos --to 0s --dry-run");
    let restore_time = preview["to"].as_str().unwrap();

    assert!(node.error("bucket lock photos enable").contains("--yes"));
    assert_eq!(node.json("bucket show photos")["object_lock"], json!(null));
    node.run("bucket lock photos --mode governance --days 30 --yes");
    assert!(node.error("bucket lock photos --mode compliance --years 1").contains("--yes"));
    assert!(node.error("bucket versioning photos suspend").contains("Object Lock"));
    let bucket = node.json("bucket show photos");
    let retention = json!({ "mode": "governance", "days": 30, "years": null });
    assert_eq!(bucket["versioning"], "enabled");
    assert_eq!(bucket["object_lock"]["default_retention"], retention);
    let file = "[[bucket]]\nname = 'photos'\nowner = 'owner'\nobject_lock = true\ndefault_retention = {}";
    let apply = node.apply_command(file);
    assert!(node.run(&apply).contains("no default retention"));
    assert!(node.run(&apply).contains("No changes"));

    let restore = format!("bucket restore photos/2025/ --to {restore_time}");
    node.as_owner("PUT /photos/2025/a", &[], "encrypted");
    node.as_owner("PUT /photos/2025/ransom", &[], "pay");
    assert!(node.error(&restore).contains("--yes"));
    assert!(node.run(&format!("{restore} --dry-run")).contains("\"2025/ransom\""));
    assert_eq!(node.as_owner("GET /photos/2025/a", &[], ""), "encrypted");
    let restored = node.json(&format!("{restore} --yes"));
    assert_eq!(restored["roll_back"]["sample"], json!(["2025/a"]));
    assert_eq!(restored["hide"]["objects"], 1);
    assert_eq!(node.as_owner("GET /photos/2025/a", &[], ""), "original");
    assert!(node.run(&restore).contains("nothing to restore"));

    let rule = "{ ID = 'wipe', Status = 'Enabled', Filter = {}, Expiration.Days = 1 }";
    node.run(&node.apply_command(&format!("{file}\nlifecycle.Rules = [{rule}]")));
    node.as_owner("PUT /photos/2025/a", &[], "encrypted again");
    assert!(node.error(&restore).contains("lifecycle rule \"wipe\" will expire 1 object"));
    assert_eq!(node.json(&format!("{restore} --yes"))["expiring"][0]["rule"], "wipe");
}

#[test]
fn restore_does_not_deny_that_permanently_deleted_objects_existed() {
    let node = Node::start();
    node.as_owner("PUT /photos/cat", &[], "cat");
    node.run("bucket versioning photos enable");
    let preview = node.json("bucket restore photos --to 0s --dry-run");
    node.as_owner("DELETE /photos/cat?versionId=null", &[], "");
    let output = node.run(&format!("bucket restore photos --to {}", preview["to"].as_str().unwrap()));
    assert!(output.contains("Permanently deleted versions need a backup"), "{output}");
}

#[test]
fn commands_warn_about_a_deny_that_a_version_id_bypasses() {
    let node = Node::start();
    let warns = |command: &str| {
        let output = trellis(&node.arguments(command)).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(matches!(output.status.code(), Some(0 | 2)), "{command}: {errors}");
        errors.contains("denies s3:DeleteObject but not s3:DeleteObjectVersion")
    };
    let apply = |setting: &str| node.apply_command(&format!("[[bucket]]\nname = 'photos'\nowner = 'owner'\n{setting}"));
    let deny = |action: &str| {
        let statement =
            json!({"Effect": "Deny", "Principal": "*", "Action": action, "Resource": "arn:aws:s3:::photos/*"});
        apply(&format!("policy = '{}'", json!({ "Statement": statement })))
    };
    assert!(!warns(&deny("s3:DeleteObject")));
    assert!(!warns("bucket show photos"));
    assert!(warns(&format!("{} --diff", apply("versioning = true"))));
    for command in ["bucket versioning photos enable", "bucket lock photos enable --yes", "bucket show photos"] {
        assert!(warns(command), "{command}");
    }
    assert!(node.json("bucket show photos")["policy_warnings"][0].is_string());

    assert!(!warns(&deny("s3:DeleteObject*")));
    assert_eq!(node.json("bucket show photos")["policy_warnings"], json!([]));
    assert!(warns(&deny("s3:DeleteObject")));
}
