//! A reference copy of the `[initial_layout]` section, stored in the data directory.
//!
//! The section must not change once the node has started. If it does, the copy shows the operator the original values.

use std::path::Path;

use serde::Deserialize;

use trellis_env::blocking;
use trellis_env::secret_file::{self, SecretFileError};

use crate::initial_layout::{InitialLayout, LayoutNode};

const FILE: &str = "first-layout.toml";
/// The maximum number of differences that an error message lists.
const LISTED_MAX: usize = 3;
/// The number of digits of a node ID that suffice to distinguish nodes.
const ID_DIGITS: usize = 16;

#[derive(Deserialize)]
struct StoredLayout {
    initial_layout: InitialLayout,
}

/// Stores the node's initial layout, with the currently configured addresses.
pub fn save(data: &Path, layout: &InitialLayout) -> Result<(), SecretFileError> {
    let path = data.join(FILE);
    let text = to_toml(layout);
    if std::fs::read_to_string(&path).is_ok_and(|stored| stored == text) {
        Ok(())
    } else {
        secret_file::write_public(&path, &text)
    }
}

/// Parses an `[initial_layout]` table.
pub fn parse(text: &str) -> Option<InitialLayout> {
    toml::from_str::<StoredLayout>(text).ok().map(|stored| stored.initial_layout)
}

/// The stored `[initial_layout]` table without comments, or `None` before the node's first start.
pub fn read_text(data: &Path) -> Option<String> {
    let stored = blocking::run(|| std::fs::read_to_string(data.join(FILE))).ok()?;
    let lines = stored.lines().filter(|line| !line.starts_with('#'));
    Some(lines.map(|line| format!("{line}\n")).collect())
}

/// Describes how `current` differs from the stored layout, as a suffix for an error message. Empty if there is no
/// stored layout or no difference.
pub fn differences(data: &Path, current: &InitialLayout) -> String {
    let path = data.join(FILE);
    let stored = std::fs::read_to_string(&path).ok().and_then(|text| toml::from_str::<StoredLayout>(&text).ok());
    let Some(StoredLayout { initial_layout: stored }) = stored else {
        return String::new();
    };
    let changes = compare(&stored, current);
    if changes.is_empty() {
        return String::new();
    }
    let more = match changes.len().saturating_sub(LISTED_MAX) {
        0 => String::new(),
        more => format!(", and {more} more"),
    };
    let changes = changes.into_iter().take(LISTED_MAX).collect::<Vec<_>>().join(", ");
    format!(" ({changes}{more}; {} contains the original layout)", path.display())
}

fn compare(stored: &InitialLayout, current: &InitialLayout) -> Vec<String> {
    let mut changes = Vec::new();
    let mut compare_field = |field: &str, stored: String, current: String| {
        if stored != current {
            changes.push(format!("{field} was {stored}, not {current}"));
        }
    };
    compare_field("replication_factor", stored.replication_factor.to_string(), current.replication_factor.to_string());
    compare_field("zone_redundancy", redundancy(stored), redundancy(current));
    compare_field("partitions", stored.partitions.to_string(), current.partitions.to_string());
    for node in &stored.nodes {
        if let Some(other) = current.nodes.iter().find(|other| other.id == node.id) {
            let id = short_id(node);
            compare_field(&format!("zone of {id}"), quoted(&node.zone), quoted(&other.zone));
            let capacities = [node, other].map(|node| node.capacity_bytes.to_string());
            let [stored, current] = capacities;
            compare_field(&format!("capacity_bytes of {id}"), stored, current);
        }
    }
    let omits = |layout: &InitialLayout, node: &LayoutNode| layout.nodes.iter().all(|other| other.id != node.id);
    let removed = stored.nodes.iter().filter(|node| omits(current, node));
    changes.extend(removed.map(|node| format!("node {} was removed", short_id(node))));
    let new = current.nodes.iter().filter(|node| omits(stored, node));
    changes.extend(new.map(|node| format!("node {} was added", short_id(node))));
    changes
}

fn short_id(node: &LayoutNode) -> String {
    node.id.to_string().chars().take(ID_DIGITS).collect()
}

fn redundancy(layout: &InitialLayout) -> String {
    let text = layout.zone_redundancy.to_string();
    match text.parse::<u8>() {
        Ok(_) => text,
        Err(_) => quoted(&text),
    }
}

/// Quotes a TOML string. Control characters are not escaped, because a layout cannot contain them.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

pub fn to_toml(layout: &InitialLayout) -> String {
    let node = |node: &LayoutNode| {
        format!(
            "\n[[initial_layout.nodes]]\nid = \"{}\"\nzone = {}\ncapacity_bytes = {}\naddress = {}\n",
            node.id,
            quoted(&node.zone),
            node.capacity_bytes,
            quoted(&node.address)
        )
    };
    format!(
        "# The initial layout of this node's cluster. This is a reference copy: restore it to the configuration
# if it was changed there.
[initial_layout]
replication_factor = {}
zone_redundancy = {}
partitions = {}
{}",
        layout.replication_factor,
        redundancy(layout),
        layout.partitions,
        layout.nodes.iter().map(node).collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{Strategy, any, prop_assert_eq, proptest};

    use trellis_cluster::folder::NodeName;
    use trellis_link::PeerId;
    use trellis_spec::layout::assign::ZoneRedundancy;

    use super::*;
    use crate::Redundancy;

    fn layout() -> impl Strategy<Value = InitialLayout> {
        let node = (any::<([u8; 32], [u8; 16], u64)>(), "\\PC{1,9}", "[a-z]{1,9}:[1-9]");
        let node = node.prop_map(|((key, disk, capacity_bytes), zone, address)| LayoutNode {
            id: NodeName { key: PeerId(key), disk },
            zone,
            capacity_bytes: capacity_bytes >> 1,
            address,
        });
        (any::<(u8, u32, Option<u8>)>(), vec(node, 1..5)).prop_map(
            |((replication_factor, partitions, zones), nodes)| InitialLayout {
                replication_factor,
                zone_redundancy: Redundancy(zones.map_or(ZoneRedundancy::Maximum, ZoneRedundancy::AtLeast)),
                partitions,
                nodes,
            },
        )
    }

    proptest! {
        #[test]
        fn stored_layout_round_trips(layout in layout()) {
            let stored: StoredLayout = toml::from_str(&to_toml(&layout)).unwrap();
            prop_assert_eq!(stored.initial_layout, layout);
        }
    }

    #[test]
    fn differences_list_the_changes_and_the_stored_file() {
        let home = tempfile::tempdir().unwrap();
        let node = |number: u8| LayoutNode {
            id: NodeName { key: PeerId([number; 32]), disk: [number; 16] },
            zone: "home".to_owned(),
            capacity_bytes: 2_000_000_000_000,
            address: "home:1".to_owned(),
        };
        let original = InitialLayout {
            replication_factor: 1,
            zone_redundancy: Redundancy::default(),
            partitions: 256,
            nodes: vec![node(1), node(2)],
        };
        assert_eq!(differences(home.path(), &original), "", "no layout is stored");
        save(home.path(), &original).unwrap();
        let mut current = original.clone();
        current.nodes[0].zone = "hoem".to_owned();
        current.nodes[1].address = "elsewhere:1".to_owned();
        let changes = differences(home.path(), &current);
        assert!(
            changes.starts_with(" (zone of 0101010101010101 was \"home\", not \"hoem\"; ") && changes.contains(FILE),
            "{changes}"
        );
        current.partitions = 64;
        current.nodes[1] = node(3);
        let changes = differences(home.path(), &current);
        assert!(changes.contains("partitions was 256, not 64") && changes.contains(", and 1 more"), "{changes}");
    }
}
