//! Checks that every key is classified, and that shared keys are inherited and compared.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::{Value, json};

use trellis_env::secret_file;

use super::keys::{INHERITED, LOCAL, MUST_AGREE};
use super::{SharedSettings, differences, shared_keys, write_config};
use crate::Config;
use crate::variables::{Variables, key_names};

const MANUAL: &str = include_str!("../../../../docs/operate/shared-settings.md");

/// A configuration that starts with `text`.
fn config(text: &str) -> String {
    let id = format!("{}-{}", "1".repeat(64), "1".repeat(32));
    format!(
        "data_dir = \"data\"\n{text}\n[initial_layout]\nreplication_factor = 1\npartitions = 1\n\
         [[initial_layout.nodes]]\nid = \"{id}\"\nzone = \"a\"\ncapacity_bytes = 1000000000\naddress = \"a:1\"\n"
    )
}

fn load(path: &Path) -> SharedSettings {
    SharedSettings::of(&Config::load(path).unwrap())
}

fn settings(text: &str) -> SharedSettings {
    SharedSettings::of(&Config::parse(&config(text), Path::new("trellis.toml")).unwrap())
}

/// The settings of a new node whose configuration starts with `text`.
fn inherit(cluster: &SharedSettings, text: &str, variables: &Variables) -> SharedSettings {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("trellis.toml");
    write_config(&path, &config(text), cluster, home.path(), variables).unwrap();
    load(&path)
}

fn messages(first: &SharedSettings, second: &SharedSettings) -> Vec<String> {
    let first = first.summary();
    let second = second.summary();
    let found = differences(&[("a", &first), ("b", &second), ("c", &first)]);
    let describe = |difference: &super::Difference<&str>| difference.describe(|node| (*node).to_owned());
    found.iter().map(describe).collect()
}

/// A valid value of a key that is not its default.
fn other_value(key: &str) -> Value {
    match (key, SharedSettings::defaults().values.get(key)) {
        // Its default is the maximum.
        ("limits.block_bytes", _) => json!(1 << 20),
        (_, Some(Value::Number(number))) => json!(number.as_u64().unwrap() + 1),
        (_, Some(Value::Bool(flag))) => json!(!flag),
        ("encryption.default", _) => json!("aws:kms:office"),
        ("s3.access_log", _) => json!("json"),
        ("blocks.compression", _) => json!("zstd"),
        _ => json!("other"),
    }
}

#[test]
fn every_key_is_in_exactly_one_list() {
    let listed = [MUST_AGREE, INHERITED, LOCAL].concat();
    let unique: BTreeSet<String> = listed.iter().map(|key| (*key).to_owned()).collect();
    assert_eq!(unique.len(), listed.len(), "a key is listed twice");
    let existing = BTreeSet::from_iter(key_names());
    let unmatched: Vec<_> = existing.symmetric_difference(&unique).collect();
    assert!(
        unmatched.is_empty(),
        "decide in node/config/src/shared/keys.rs whether nodes share these keys, or remove them: {unmatched:?}"
    );
}

#[test]
fn manual_lists_the_shared_keys_in_their_sections() {
    let section = |title: &str| MANUAL.split("\n## ").find(|section| section.starts_with(title)).unwrap();
    for (keys, title) in [(MUST_AGREE, "Keys that must agree"), (INHERITED, "Keys that may differ")] {
        for key in keys {
            assert!(section(title).contains(&format!("`{key}`")), "{title} omits {key}");
        }
    }
}

#[test]
fn each_shared_key_is_inherited_and_is_compared_if_it_must_agree() {
    let defaults = settings("");
    assert_eq!(defaults.custom_keys(), [""; 0]);
    for key in shared_keys().filter(|key| !key.starts_with("webhook.")) {
        let cluster = settings(&format!("{key} = {}", other_value(key)));
        assert_eq!(cluster.custom_keys(), [key]);
        assert_eq!(inherit(&cluster, "", &Variables::default()), cluster, "{key}");
        let messages = messages(&cluster, &defaults);
        assert_eq!(messages.len(), usize::from(MUST_AGREE.contains(&key)), "{key}");
        assert!(messages.iter().all(|message| message.contains(key)), "{messages:?}");
    }
}

#[test]
fn keys_are_added_to_existing_tables_and_never_replace_a_value() {
    let cluster = settings("s3.region = \"eu\"\nlinks.timing.peer_timeout_ms = 9000\nlimits.gc_grace_ms = 1");
    for text in [
        "[ s3 ] # clients\r\nlisten = \"[::]:1\"\r\n[links]\n[limits]",
        "s3.listen = \"[::]:1\"\nlinks.listen = \"[::]:2\"\nlimits.hedge_ms = 5",
        "[links.timing]\nclose_grace_ms = 1",
    ] {
        assert_eq!(inherit(&cluster, text, &Variables::default()), cluster, "{text}");
    }
    let own = inherit(&cluster, "[limits]\ngc_grace_ms = 2", &Variables::default());
    assert_eq!(
        messages(&cluster, &own),
        ["the setting limits.gc_grace_ms differs between nodes: 1 on a, c; 2 on b. Configure the same value on all \
          nodes, and restart those that you change"]
    );
}

#[test]
fn webhook_is_inherited_with_its_files_and_its_secrets_stay_private() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    secret_file::write(&old.path().join("token"), b"hunter2\n").unwrap();
    std::fs::write(old.path().join("ca"), "certificates").unwrap();
    let table = "[[webhook]]\nname = \"app\"\nurl = \"https://a/hunter2\"\nauthorization_file = \"token\"\n\
                 ca_file = \"ca\"\nqueue_max = 7";
    let [old_path, new_path] = [&old, &new].map(|home| home.path().join("trellis.toml"));
    std::fs::write(&old_path, config(table)).unwrap();
    let mut cluster = load(&old_path);
    write_config(&new_path, &config(""), &cluster, new.path(), &Variables::default()).unwrap();
    cluster.webhooks[0].ca_file = Some(new.path().join("webhook-app.ca.pem"));
    assert_eq!(load(&new_path), cluster);
    assert_eq!(cluster.webhooks[0].authorization.as_deref(), Some("Bearer hunter2"));
    for file in std::fs::read_dir(new.path()).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    let own = inherit(&cluster, "[[webhook]]\nname = \"app\"\nurl = \"https://b/\"", &Variables::default());
    let reported = messages(&cluster, &own);
    assert!(reported[0].contains("webhook.authorization_file of app differs"), "{reported:?}");
    assert!(reported[1].contains("url of app differs between nodes: one value on a, c; another value on b"));
    assert!(!format!("{reported:?} {cluster:?}").contains("hunter2"));

    let variables = Variables::new([("TRELLIS_WEBHOOK_URL".into(), "https://b/".into())]);
    let reported = messages(&cluster, &inherit(&cluster, "", &variables));
    assert!(reported[0].contains(r#"webhook.name differs between nodes: ["app"] on a, c; [] on b"#));
}

#[test]
fn keys_of_a_later_version_are_ignored() {
    let mut cluster = settings("");
    cluster.values.insert("limits.later".to_owned(), json!(1));
    assert_eq!(inherit(&cluster, "", &Variables::default()), settings(""));
}
