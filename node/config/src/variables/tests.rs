//! Tests of configuration by environment variables.
use std::path::{Path, PathBuf};

use super::{Variables, all_keys, find, key_names};
use crate::{AdminListen, Config};

const EXAMPLE: &str = include_str!("../../../../deploy/trellis.example.toml");

fn variables(pairs: &[(&str, &str)]) -> Variables {
    let pair = |(name, value): &(&str, &str)| (format!("TRELLIS_{name}").into(), value.into());
    Variables::new(pairs.iter().map(pair))
}

fn parse(text: Option<&str>, pairs: &[(&str, &str)]) -> Result<Config, String> {
    Config::parse_with(text, Path::new("node.toml"), &variables(pairs)).map_err(|error| error.to_string())
}

/// The variables for all values in a TOML document.
fn flatten(name: &str, value: &toml::Value, into: &mut Vec<(String, String)>) {
    let child_name = |key: &str| format!("{name}_{}", key.to_uppercase());
    if let Some(table) = value.as_table() {
        table.iter().for_each(|(key, value)| flatten(&child_name(key), value, into));
    } else if let Some(list) = value.as_array() {
        for (index, value) in list.iter().enumerate() {
            flatten(&child_name(&index.to_string()), value, into);
        }
    } else {
        let text = value.as_str().map(str::to_owned);
        into.push((name.to_owned(), text.unwrap_or(serde_json::to_string(value).unwrap())));
    }
}

#[test]
fn variables_alone_give_the_same_configuration_as_the_example_file() {
    let mut pairs = Vec::new();
    flatten("TRELLIS", &toml::Value::Table(EXAMPLE.parse().unwrap()), &mut pairs);
    let variables = Variables::new(pairs.into_iter().map(|(name, value)| (name.into(), value.into())));
    assert_eq!(variables.warnings(), [""; 0]);
    let from_variables = Config::parse_with(None, Path::new(""), &variables).unwrap();
    assert_eq!(from_variables, parse(Some(EXAMPLE), &[]).unwrap());
}

#[test]
fn every_key_has_a_variable() {
    let keys = all_keys();
    let names = key_names();
    assert!(names.len() > 100, "{names:?}");
    for key in names {
        let name = format!("TRELLIS_{}", key.replace('.', "_").to_uppercase());
        assert_eq!(find(&keys, &name).map(|(_, found)| found), Some(name.as_str()));
    }
}

#[test]
fn variables_override_the_file() {
    let file = EXAMPLE.replace("\ndata_dir", "\ndata_folder") + "[[block_dir]]\npath = \"/a\"\ncapacity = 1\n";
    let config = parse(
        Some(&file),
        &[
            ("DATA_DIR", "relative"),
            ("S3_REGION", " 123\r"),
            ("S3_LISTEN", ""),
            ("S3_TRUSTED_PROXIES", "10.0.0.0/8, ::1,"),
            ("ADMIN_LISTEN", "off"),
            ("K2V_LISTEN", "127.0.0.1:7"),
            ("LIMITS_STRAGGLER_TIMEOUT_MS", "1_000"),
            ("ENCRYPTION_CUSTOMER_KEYS_OVER_HTTP", "True"),
            ("BLOCK_DIR_0_CAPACITY", "2TB"),
            ("BLOCK_DIR_1_PATH", "/b"),
            ("BLOCK_DIR_1_CAPACITY", "5000000000"),
            ("CERTIFICATE_FILE", "/tls.crt"),
            ("CERTIFICATE_KEY", "/tls.key"),
        ],
    )
    .unwrap();
    assert_eq!(config.data_dir, std::env::current_dir().unwrap().join("relative"));
    assert_eq!((config.s3.region.as_str(), config.s3.listen.port()), ("123", 3900));
    assert_eq!(config.s3.trusted_proxies.len(), 2);
    assert_eq!(config.admin.listen, Some(AdminListen::Off));
    assert_eq!(config.k2v.listen.unwrap().port(), 7);
    assert_eq!(config.limits.straggler_timeout_ms, 1000);
    assert!(config.encryption.customer_keys_over_http);
    let disks: Vec<(PathBuf, u64)> =
        config.block_dirs.iter().map(|disk| (disk.path.clone(), disk.capacity.0)).collect();
    assert_eq!(disks, [("/a".into(), 2_000_000_000_000), ("/b".into(), 5_000_000_000)]);
    assert_eq!(config.certificate[0].file, Path::new("/tls.crt"));
}

#[test]
fn file_form_ignores_byte_order_mark_and_line_ending() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("url");
    std::fs::write(&file, "\u{feff}https://user:password@hooks.example.org/\r\n").unwrap();
    let pairs = [("WEBHOOK_NAME", "hook"), ("WEBHOOK_URL_FILE", file.to_str().unwrap())];
    let config = parse(Some(EXAMPLE), &pairs).unwrap();
    assert_eq!(config.webhook[0].url, "https://user:password@hooks.example.org/");
    std::fs::write(&file, "\n").unwrap();
    let error = parse(Some(EXAMPLE), &pairs).unwrap_err();
    assert!(error.contains("TRELLIS_WEBHOOK_URL_FILE") && error.contains("is empty"), "{error}");
}

#[test]
fn errors_name_the_variable() {
    for (pairs, expected) in [
        (&[("S3_LISTEN", ":9000")][..], "TRELLIS_S3_LISTEN: a listen address"),
        (&[("LIMITS_HEDGE_MS", "5GB")], "TRELLIS_LIMITS_HEDGE_MS: \"5GB\" is invalid: expected a duration"),
        (&[("S3_XML_MAX_BYTES", "500.000")], "write 500000"),
        (&[("LIMITS_SCRUB_INTERVAL_S", "1500ms")], "whole number of seconds"),
        (&[("S3_KEY_REQUESTS_PER_S", "5s")], "TRELLIS_S3_KEY_REQUESTS_PER_S: \"5s\" is not an integer"),
        (&[("LIMITS_HEDGE_MS", "0")], "TRELLIS_LIMITS_HEDGE_MS: 0 is not between"),
        (&[("LOG_FORMAT", "loud")], "TRELLIS_LOG_FORMAT: unknown variant `loud`"),
        (&[("METRICS_TLS", "maybe")], "TRELLIS_METRICS_TLS: \"maybe\" is neither"),
        (&[("S3_TRUSTED_PROXIES", "::1,proxy")], "TRELLIS_S3_TRUSTED_PROXIES: expected an IP"),
        (&[("WEBHOOK_NAME", "a")], "TRELLIS_WEBHOOK_0_URL: required"),
        (&[("WEBHOOK_1_NAME", "a")], "TRELLIS_WEBHOOK_1_NAME: there is no entry 0"),
        (&[("WEBHOOK_NAME", "a"), ("WEBHOOK_0_NAME", "b")], "sets the same key"),
        (&[("S3_REGION", "a"), ("S3_REGION_FILE", "/b")], "remove one of them"),
        (&[("S3_REGION_FILE", "/nonexistent")], "TRELLIS_S3_REGION_FILE: cannot read"),
    ] {
        let error = parse(Some(EXAMPLE), pairs).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let error = parse(None, &[]).unwrap_err();
    assert!(error.contains("TRELLIS_DATA_DIR: required"), "{error}");
    let error = parse(Some("data_dir = 1"), &[("S3_REGION", "a")]).unwrap_err();
    assert!(error.starts_with("node.toml") && error.contains("line 1"), "{error}");
}

#[test]
fn service_links_are_ignored_and_misspelt_variables_are_reported() {
    let mut pairs = vec![
        ("PORT", "tcp://10.0.0.1:3900"),
        ("SERVICE_HOST", "10.0.0.1"),
        ("SERVICE_PORT_S3", "3900"),
        ("S3_PORT", "tcp://10.0.0.1:3900"),
        ("S3_PORT_3900_TCP", "tcp://10.0.0.1:3900"),
        ("METRICS_PORT_3903_TCP_ADDR", "10.0.0.1"),
        ("WEBHOOK_NAME", "/app/trellis-webhook"),
        ("ENV_TRELLIS_ZONE", "home"),
        ("DATA", "/data"),
        ("ZONE", "home"),
        ("JOIN_FILE", "/invitation"),
        ("CLUSTER_SECRET", "secret"),
    ];
    assert_eq!(variables(&pairs).warnings(), [""; 0]);
    pairs.extend([("CERTIFICATE_KEY_FILE", "/tls.key"), ("SECRET_KEY", "hidden")]);
    assert_eq!(parse(Some(EXAMPLE), &pairs), parse(Some(EXAMPLE), &[]));
    let warnings = variables(&pairs).warnings();
    assert_eq!(warnings.len(), 2);
    assert!(warnings[1].contains("TRELLIS_SECRET_KEY") && !warnings[1].contains("hidden"));
}

#[test]
fn keys_with_a_unit_in_their_name_accept_sizes_rates_and_durations() {
    let file = EXAMPLE.replace("region = \"*\"", "region = \"1h\"");
    let file = file.replace("\nscrub_interval_s = ", "\nscrub_interval_s = \"2w\" # ");
    let pairs = [
        ("LIMITS_GC_GRACE_MS", "1h30m"),
        ("S3_XML_MAX_BYTES", "1MB"),
        ("S3_KEY_BYTES_PER_S", "8Mbit/s"),
        ("LIMITS_UPLOAD_MIN_RATE_KIB_S", "1MiB/s"),
    ];
    let config = parse(Some(&file), &pairs).unwrap();
    assert_eq!((config.limits.scrub_interval_s, config.limits.gc_grace_ms), (1_209_600, 5_400_000));
    assert_eq!((config.s3.xml_max_bytes, config.s3.key_bytes_per_s), (1_000_000, 1_000_000));
    assert_eq!((config.limits.upload_min_rate_kib_s, config.s3.region.as_str()), (1024, "1h"));
    let error = parse(Some(&file.replace("2w", "1M")), &[]).unwrap_err();
    assert!(error.contains("limits.scrub_interval_s") && error.contains("months"), "{error}");
}

#[test]
fn quotes_are_removed_unless_they_can_be_part_of_the_value() {
    let quoted = [
        ("S3_REGION", "\"eu\""),
        ("S3_DOMAIN", "''"),
        ("LIMITS_HEDGE_MS", "“7”"),
        ("S3_TRUSTED_PROXIES", "\"::1\", \"::2\""),
        ("METRICS_LISTEN", "'off'"),
    ];
    let plain = [("S3_REGION", "eu"), ("LIMITS_HEDGE_MS", "7"), ("S3_TRUSTED_PROXIES", "::1,::2")];
    assert_eq!(parse(Some(EXAMPLE), &quoted).unwrap(), parse(Some(EXAMPLE), &plain).unwrap());
    assert!(variables(&quoted).ambiguities().is_empty());

    for (name, value, cause) in [
        ("SECRET_ACCESS_KEY", "\"hidden-secret\"", "use TRELLIS_SECRET_ACCESS_KEY_FILE"),
        ("DATA_DIR", "'/data'", "quotes"),
        ("INITIAL_LAYOUT_NODES_0_ZONE", "'home'", "quotes"),
        ("S3_REGION", "eu # ours", "comment"),
        ("LOG_FILTER", "wran", "not a log level"),
    ] {
        let variables = variables(&[(name, value)]);
        let name = format!("TRELLIS_{name}");
        assert_eq!(variables.text(&name).unwrap(), Some(value));
        let error = variables.ambiguities()[0].to_string();
        assert!(error.starts_with(&name) && error.contains(cause) && !error.contains("hidden"), "{error}");
    }
}
