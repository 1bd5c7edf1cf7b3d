//! Generates the tables of `docs/reference/configuration.md` from the doc comments, defaults and ranges of the keys.

use std::collections::{BTreeMap, BTreeSet};

use trellis_testkit::manual::{Page, Row};

use super::{EXAMPLE, defaults, parse};
use crate::variables::key_names;
use crate::{ADMIN_PORT, InitialLayout, WebhookConfig, limits};

#[rustfmt::skip]
const PAGE: Page<'static> = Page {
    path: "docs/reference/configuration.md",
    test: "--lib manual",
    header: &["Key", "Default", "Type or range", "Description"],
    tables: &[
        ("general", &["data_dir", "cluster_secret_file", "first_access_key_file"]),
        ("s3-server", &["s3."]),
        ("other-listeners", &["admin.", "https.", "k2v.", "metrics.", "website."]),
        ("certificates", &["certificate."]),
        ("peer-addresses", &["links."]),
        ("disks", &["blocks.", "block_dir."]),
        ("encryption", &["encryption."]),
        ("webhooks", &["webhook."]),
        ("logging", &["log."]),
        ("initial-layout", &["initial_layout."]),
        ("http-limits", &["s3.header_", "s3.xml_", "s3.body_", "s3.idle_", "s3.shutdown_", "s3.delete_", "s3.key_"]),
        ("peer-connections", &["links.timing.", "bandwidth."]),
        ("requests-and-quorums", &["limits."]),
        ("uploads-and-downloads", &[
            "limits.inline_", "limits.block_bytes", "limits.blocks_", "limits.upload_", "limits.download_",
            "limits.completion_",
        ]),
        ("layout-changes-and-repair", &[
            "limits.status_", "limits.gossip_", "limits.sync_", "limits.absent_", "limits.repair_", "limits.scrub_",
        ]),
        ("garbage-collection", &["limits.gc_", "limits.tombstone_", "limits.shard_"]),
        ("storage", &["storage.", "blocks.compression_level"]),
        ("tracing", &["trace"]),
    ],
    links: &[],
};

/// The prefix of the keys in each TOML table, the struct that defines them, and its source.
const STRUCTS: [(&str, &str, &str); 20] = [
    ("", "Config", include_str!("../lib.rs")),
    ("s3.", "S3Config", include_str!("../lib.rs")),
    ("admin.", "AdminConfig", include_str!("../admin.rs")),
    ("https.", "HttpsConfig", include_str!("../file.rs")),
    ("k2v.", "K2vConfig", include_str!("../file.rs")),
    ("metrics.", "MetricsConfig", include_str!("../lib.rs")),
    ("website.", "WebsiteConfig", include_str!("../web.rs")),
    ("certificate.", "CertificateConfig", include_str!("../web.rs")),
    ("links.", "LinksConfig", include_str!("../lib.rs")),
    ("links.timing.", "Timing", include_str!("../../../link/src/limits.rs")),
    ("bandwidth.", "BandwidthConfig", include_str!("../file.rs")),
    ("limits.", "Limits", include_str!("../../../cluster/src/common/limits.rs")),
    ("storage.", "RowsConfig", include_str!("../../../storage/src/engine/mod.rs")),
    ("blocks.", "BlocksConfig", include_str!("../../../storage/src/blocks/packing.rs")),
    ("block_dir.", "BlockDirectoryConfig", include_str!("../../../storage/src/disks/claim.rs")),
    ("encryption.", "EncryptionConfig", include_str!("../encryption.rs")),
    ("webhook.", "WebhookConfig", include_str!("../../../cluster/src/events/config.rs")),
    ("log.", "LogConfig", include_str!("../lib.rs")),
    ("initial_layout.", "InitialLayout", include_str!("../initial_layout.rs")),
    ("initial_layout.nodes.", "LayoutNode", include_str!("../initial_layout.rs")),
];

/// A field of one of the [`STRUCTS`].
struct Field {
    key: String,
    rust_type: &'static str,
    /// The paragraphs of its doc comment.
    paragraphs: Vec<String>,
    has_default: bool,
}

fn fields((prefix, name, source): (&str, &str, &'static str)) -> Vec<Field> {
    let (before, rest) = source.split_once(&format!("pub struct {name} {{\n")).unwrap();
    let (body, _) = rest.split_once("\n}\n").unwrap();
    let is_default = |line: &str| line.starts_with("#[serde(default");
    let all_have_defaults = before.lines().next_back().is_some_and(is_default);
    let lines: Vec<&str> = body.lines().map(str::trim).collect();
    let field = |lines: &[&'static str]| {
        let (name, rust_type) = lines.last().unwrap().trim_start_matches("pub ").split_once(": ").unwrap();
        let comment: Vec<&str> = lines.iter().filter_map(|line| line.strip_prefix("///")).map(str::trim).collect();
        Field {
            key: format!("{prefix}{name}"),
            rust_type: rust_type.trim_end_matches(','),
            paragraphs: comment.split(|line| line.is_empty()).map(|lines| lines.join(" ")).collect(),
            has_default: all_have_defaults || lines.iter().copied().any(is_default),
        }
    };
    lines.split_inclusive(|line| line.starts_with("pub ")).map(field).collect()
}

/// The defaults that the example must list, and those of the other keys.
fn all_defaults() -> BTreeMap<String, String> {
    let layout: InitialLayout = toml::from_str("replication_factor = 1\nnodes = []").unwrap();
    let webhook: WebhookConfig = toml::from_str("name = ''\nurl = ''").unwrap();
    let others = [
        ("admin.listen", format!("\"{ADMIN_PORT}\"")),
        ("metrics.tls", crate::MetricsConfig::default().tls.to_string()),
        ("webhook.queue_max", webhook.queue_max.to_string()),
        ("initial_layout.zone_redundancy", serde_json::to_string(&layout.zone_redundancy).unwrap()),
        ("initial_layout.partitions", layout.partitions.to_string()),
    ];
    defaults().into_iter().chain(others.map(|(key, value)| (key.to_owned(), value))).collect()
}

/// The allowed range of each numeric key, as text.
fn ranges() -> BTreeMap<String, String> {
    let config = parse(EXAMPLE).unwrap();
    let of_cluster = config.limits.ranges().map(|(name, _, range)| {
        let (min, max) = range.into_inner();
        (format!("limits.{name}"), min as u64..=max as u64)
    });
    // If both check a key, the range of this crate is the narrower one, so it comes last.
    let own = limits::ranges(&config).into_iter().map(|(key, _, range)| (key.to_owned(), range));
    let described = of_cluster.into_iter().chain(own).map(|(key, range)| {
        let text = format!("{} to {}", quantity(&key, *range.start()), quantity(&key, *range.end()));
        (key, text)
    });
    described.collect()
}

/// Formats a value of `key` in the largest unit that divides it.
fn quantity(key: &str, value: u64) -> String {
    const SIZES: [(u64, &str); 7] = [
        (1, "B"),
        (1 << 10, "KiB"),
        (1 << 20, "MiB"),
        (1 << 30, "GiB"),
        (1 << 40, "TiB"),
        (1 << 50, "PiB"),
        (1 << 60, "EiB"),
    ];
    const DURATIONS: [(u64, &str); 4] = [(1, "ms"), (1000, "s"), (60_000, "min"), (86_400_000, "days")];
    let (value, units): (u64, &[_]) = match key {
        _ if value == 0 => return "0".to_owned(),
        _ if key.ends_with("_bytes") || key.ends_with("_bytes_per_s") => (value, &SIZES),
        _ if key.ends_with("_kib_s") => (value << 10, &SIZES),
        _ if key.ends_with("_ms") => (value, &DURATIONS),
        _ if key.ends_with("_s") && !key.ends_with("_per_s") => (value * 1000, &DURATIONS),
        _ => return value.to_string(),
    };
    match units.iter().rfind(|(size, _)| value.is_multiple_of(*size)).unwrap() {
        (size, "days") if value == *size => "1 day".to_owned(),
        (size, unit) => format!("{} {unit}", value / size),
    }
}

fn row(field: Field, defaults: &BTreeMap<String, String>, ranges: &BTreeMap<String, String>) -> Row {
    let Field { key, rust_type, paragraphs, has_default } = field;
    let default = match defaults.get(&key) {
        Some(value) => format!("`{value}`"),
        None if rust_type.starts_with("Option<") => "none".to_owned(),
        None if has_default => panic!("add the default of {key} to `defaults`"),
        None => "required".to_owned(),
    };
    let stated = paragraphs.iter().find_map(|paragraph| paragraph.strip_prefix("Values: "));
    let values = stated.or(ranges.get(&key).map(String::as_str)).unwrap_or_else(|| match rust_type {
        "PathBuf" | "Option<PathBuf>" => "path",
        "SocketAddr" | "Option<SocketAddr>" => "address",
        "bool" => "boolean",
        "u64" => "integer",
        "String" => "string",
        _ => panic!("{key} needs a paragraph \"Values: …\" in its doc comment"),
    });
    assert!(!paragraphs[0].is_empty(), "{key} has no doc comment");
    Row { cells: vec![format!("`{key}`"), default, values.to_owned(), paragraphs[0].clone()], name: key }
}

#[test]
fn configuration_reference_matches_the_source() {
    let mut keys = BTreeSet::from_iter(key_names());
    // The other fields are tables, or cannot be configured.
    let fields: Vec<Field> = STRUCTS.into_iter().flat_map(fields).filter(|field| keys.remove(&field.key)).collect();
    assert!(keys.is_empty(), "add the structs of these keys to `STRUCTS`: {keys:?}");
    let defaults = all_defaults();
    let ranges = ranges();
    PAGE.check(&Vec::from_iter(fields.into_iter().map(|field| row(field, &defaults, &ranges))));
}
