//! The number of partitions of a new cluster.

use std::fs;

use super::support::{fails, free_ports, json, ok, start_dev, text};

#[test]
fn dev_keeps_its_partition_count_and_warns_if_it_is_too_low() {
    let home = tempfile::tempdir().unwrap();
    let data = text(home.path());
    let invalid_error = fails(2, &["dev", "--partitions", "1000", "--data", data]);
    assert!(invalid_error.contains("power of two"), "{invalid_error}");
    start_dev(home.path(), &["--nodes", "4", "--partitions", "16"]).kill();
    let mismatch_error = fails(1, &["dev", "--partitions", "32", "--data", data]);
    assert!(mismatch_error.contains("a cluster with 16 partitions"), "{mismatch_error}");
    let _dev = start_dev(home.path(), &[]);
    let status = json(&["status", "--json", "--data", data]);
    assert_eq!(status["layout"]["partitions"], 16);
    let warning = status["layout"]["partitions_warning"].as_str().unwrap();
    assert!(warning.contains("(16) for 4 storage nodes"), "{warning}");
}

#[test]
fn up_and_generate_write_the_partition_count() {
    let home = tempfile::tempdir().unwrap();
    let up = home.path().join("up/data");
    let generated = home.path().join("generated");
    let links = format!("127.0.0.1:{}", free_ports(1));
    let prepare = ["up", "--zone", "a", "--prepare", "--machines", "40", "--links", &links];
    ok(&[&prepare[..], &["--data", text(&up)]].concat());
    ok(&["config", "generate", "--partitions", "512", "--folder", text(&generated)]);
    for config in [up.with_file_name("trellis.toml"), generated.join("node-1.toml")] {
        let content = fs::read_to_string(config).unwrap();
        assert!(content.contains("\npartitions = 512\n"), "{content}");
    }
}
