//! Checks that the example lists every key with its default, and that errors identify the invalid key.

mod manual;

use std::collections::BTreeMap;
use std::path::Path;

use serde::Serialize;

use super::*;

const EXAMPLE: &str = include_str!("../../../../deploy/trellis.example.toml");

fn parse(text: &str) -> Result<Config, String> {
    Config::parse(text, Path::new("node.toml")).map_err(|error| error.to_string())
}

/// The default of every key that has one, by its full name, formatted as in TOML.
fn defaults() -> BTreeMap<String, String> {
    fn collect(prefix: &str, value: &impl Serialize, into: &mut BTreeMap<String, String>) {
        let serde_json::Value::Object(keys) = serde_json::to_value(value).unwrap() else {
            panic!("{prefix} is a table");
        };
        for (key, value) in keys {
            let name = format!("{prefix}.{key}");
            if value.is_object() {
                collect(&name, &value, into);
            } else if !value.is_null() {
                into.insert(name, value.to_string());
            }
        }
    }
    let mut keys = BTreeMap::from([
        ("trace_max_bytes".to_owned(), trace_max_bytes().to_string()),
        ("trace_percent".to_owned(), trace_percent().to_string()),
    ]);
    collect("s3", &S3Config::default(), &mut keys);
    collect("encryption", &EncryptionConfig::default(), &mut keys);
    collect("links", &LinksConfig::default(), &mut keys);
    collect("bandwidth", &BandwidthConfig::default(), &mut keys);
    collect("log", &LogConfig::default(), &mut keys);
    collect("limits", &Limits::default(), &mut keys);
    collect("storage", &RowsConfig::default(), &mut keys);
    collect("blocks", &BlocksConfig::default(), &mut keys);
    keys
}

#[test]
fn the_example_names_every_key_with_its_default() {
    let example = parse(EXAMPLE).unwrap();
    assert_eq!(example.s3, S3Config::default());
    let table: toml::Table = EXAMPLE.parse().unwrap();
    for (key, default) in defaults() {
        let mut value = &toml::Value::Table(table.clone());
        for part in key.split('.') {
            value = value.get(part).unwrap_or_else(|| panic!("the example does not name {key}"));
        }
        assert_eq!(serde_json::to_value(value).unwrap().to_string(), default, "{key}");
    }
}

fn is_number(text: &str) -> bool {
    text.trim().parse::<u64>().is_ok()
}

#[test]
fn every_number_has_an_upper_bound() {
    for (key, _) in defaults().into_iter().filter(|(_, value)| is_number(value)) {
        let name = key.rsplit('.').next().unwrap();
        let set = |line: &str| match line.strip_prefix(name) {
            Some(rest) if rest.starts_with(" = ") => format!("{name} = {}", i64::MAX),
            Some(_) | None => line.to_owned(),
        };
        let changed: Vec<String> = EXAMPLE.lines().map(set).collect();
        let error = parse(&changed.join("\n")).unwrap_err();
        assert!(error.contains(&key), "{error}");
    }
}

#[test]
fn misspelt_key_is_named_with_its_line() {
    let typo = EXAMPLE.replace("\nhedge_ms", "\nhegde_ms");
    let line = typo.lines().position(|line| line.starts_with("hegde_ms")).unwrap() + 1;
    let error = parse(&typo).unwrap_err();
    assert!(error.contains("node.toml"), "{error}");
    assert!(error.contains(&format!("line {line}")), "{error}");
    assert!(error.contains("unknown field `hegde_ms`"), "{error}");
}

#[test]
fn misspelt_k2v_key_is_named_with_its_line() {
    let typo = EXAMPLE.replace("\n[k2v]\n", "\n[k2v]\nlsiten = \"127.0.0.1:3905\"\n");
    let line = typo.lines().position(|line| line.starts_with("lsiten")).unwrap() + 1;
    let error = parse(&typo).unwrap_err();
    assert!(error.contains(&format!("line {line}")) && error.contains("unknown field `lsiten`"), "{error}");
}

#[test]
fn data_folder_is_read_as_data_dir() {
    let generated = EXAMPLE.replace("\ndata_dir = ", "\ndata_folder = ");
    assert_ne!(generated, EXAMPLE);
    assert_eq!(parse(&generated).unwrap(), parse(EXAMPLE).unwrap());
    let error = parse(&format!("data_dir = \"other\"\n{generated}")).unwrap_err();
    assert!(error.contains("unknown field `data_folder`"), "{error}");
}

#[test]
fn unknown_key_is_reported_with_the_valid_keys_of_its_table() {
    for (valid, unknown) in [
        ("peer_timeout_ms", "peer_silence_ms"),
        ("gc_grace_ms", "collect_grace_ms"),
        ("compaction_min_garbage_bytes", "waste_bytes"),
    ] {
        let text = EXAMPLE.replace(&format!("\n{valid} = "), &format!("\n{unknown} = "));
        let error = parse(&text).unwrap_err();
        assert!(error.contains(&format!("unknown field `{unknown}`")), "{error}");
        assert!(error.contains(&format!("`{valid}`")), "{error}");
    }
}

#[test]
fn invalid_values_are_reported_with_their_key() {
    for (from, to, expected) in [
        ("block_bytes = 4_194_304", "block_bytes = 5_000_000", "limits.block_bytes"),
        ("heartbeat_interval_ms = 400", "heartbeat_interval_ms = 1_500", "heartbeat_interval_ms"),
        ("reconnect_min_ms = 20", "reconnect_min_ms = 3_000", "reconnect_min_ms"),
        ("replication_factor = 3", "replication_factor = 4", "replication_factor"),
        ("zone_redundancy = \"maximum\"", "zone_redundancy = 4", "zone_redundancy"),
        ("zone_redundancy = \"maximum\"", "zone_redundancy = \"most\"", "line"),
        ("partitions = 256", "partitions = 100", "initial_layout.partitions"),
        ("filter = \"info\"", "filter = \"trellis=loud\"", "log.filter"),
        ("region = \"*\"", "region = \"\"", "s3.region"),
        ("# public_url = \"https://", "public_url = \"", "s3.public_url"),
        ("home.example.org:3901", "home.example.org", "initial_layout.nodes.address"),
        ("upload_window_blocks = 8", "upload_window_blocks = 0", "limits.upload_window_blocks"),
        ("format = \"human\"", "format = \"loud\"", "line"),
    ] {
        let changed = EXAMPLE.replace(from, to);
        assert_ne!(changed, EXAMPLE, "the example has no {from}");
        let error = parse(&changed).unwrap_err();
        assert!(error.contains(expected), "{to}: {error}");
    }
}

#[test]
fn block_directories_need_a_path_and_a_capacity() {
    let config_with = |block_dirs: &str| parse(&format!("{EXAMPLE}\n{block_dirs}"));
    let block_dir = |capacity: &str| format!("[[block_dir]]\npath = \"/mnt/a\"\ncapacity = {capacity}\n");
    assert_eq!(parse(EXAMPLE).unwrap().block_dirs, []);
    let config = config_with(&(block_dir("\"2TB\"") + &block_dir("1_000"))).unwrap();
    let capacities = config.block_dirs.iter().map(|block_dir| block_dir.capacity.0);
    assert_eq!(capacities.collect::<Vec<_>>(), [2_000_000_000_000, 1_000]);
    for (capacity, expected) in [("\"2T\"", "500GB, 2TB"), ("-1", "500GB, 2TB"), ("\"0\"", "at least one")] {
        let error = config_with(&block_dir(capacity)).unwrap_err();
        assert!(error.contains("capacity") && error.contains(expected), "{error}");
    }
    let error = config_with("[[block_dir]]\npath = \"/mnt/a\"\n").unwrap_err();
    assert!(error.contains("missing field `capacity`"), "{error}");
}

#[test]
fn relative_paths_resolve_against_the_configuration_directory() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("node.toml");
    let text = EXAMPLE.replace("\"/var/lib/trellis\"", "\"data\"");
    std::fs::write(&path, text).unwrap();
    let config = Config::load(&path).unwrap();
    assert_eq!(config.data_dir, home.path().join("data"));
    assert_eq!(config.trace, None, "tracing is off by default");
    let secret = config.cluster_secret_file.unwrap();
    assert_eq!(secret, Path::new("/etc/trellis/cluster.secret"), "absolute paths are unchanged");
}
