//! The first layout of a configuration, kept in the data folder in the words of the configuration: it must not change any
//! more, and who changed it wants to know what it was.

use std::path::Path;

use serde::Deserialize;
use trellis_env::secret_file::{self, SecretFileError};

use crate::initial_layout::{InitialLayout, LayoutNode};

const FILE: &str = "first-layout.toml";
/// Differences that are told one by one.
const TOLD_MAX: usize = 3;
/// Enough of an id to tell nodes apart.
const ID_DIGITS: usize = 16;

#[derive(Deserialize)]
struct Kept {
    initial_layout: InitialLayout,
}

/// Keeps the layout that the node has begun with, with the addresses that it has now.
pub fn keep(data: &Path, layout: &InitialLayout) -> Result<(), SecretFileError> {
    let (path, text) = (data.join(FILE), text(layout));
    match std::fs::read_to_string(&path).is_ok_and(|kept| kept == text) {
        true => Ok(()),
        false => secret_file::write_public(&path, &text),
    }
}

/// Parses an `[initial_layout]` table.
pub fn parse(text: &str) -> Option<InitialLayout> {
    toml::from_str::<Kept>(text).ok().map(|kept| kept.initial_layout)
}

/// The layout that a node began with, as configurations have it; nothing before it has begun.
pub fn text_of(data: &Path) -> Option<String> {
    let kept = std::fs::read_to_string(data.join(FILE)).ok()?;
    let lines = kept.lines().filter(|line| !line.starts_with('#'));
    Some(lines.map(|line| format!("{line}\n")).collect())
}

/// What to write into the configuration so that it has the layout that was kept, as the end of a sentence; nothing if none was.
pub fn differences(data: &Path, now: &InitialLayout) -> String {
    let path = data.join(FILE);
    let kept = std::fs::read_to_string(&path)
        .ok()
        .and_then(|text| toml::from_str::<Kept>(&text).ok());
    let Some(Kept { initial_layout: kept }) = kept else {
        return String::new();
    };
    let told = compare(&kept, now);
    if told.is_empty() {
        return String::new();
    }
    let more = match told.len().saturating_sub(TOLD_MAX) {
        0 => String::new(),
        more => format!(", and {more} more"),
    };
    let told = told.into_iter().take(TOLD_MAX).collect::<Vec<_>>().join(", ");
    format!(" ({told}{more}; {} contains the original layout)", path.display())
}

fn compare(kept: &InitialLayout, now: &InitialLayout) -> Vec<String> {
    let mut told = Vec::new();
    let mut tell = |what: &str, kept: String, now: String| {
        if kept != now {
            told.push(format!("{what} was {kept}, not {now}"));
        }
    };
    tell(
        "replication_factor",
        kept.replication_factor.to_string(),
        now.replication_factor.to_string(),
    );
    tell("zone_redundancy", redundancy(kept), redundancy(now));
    tell("partitions", kept.partitions.to_string(), now.partitions.to_string());
    for node in &kept.nodes {
        if let Some(other) = now.nodes.iter().find(|other| other.id == node.id) {
            let id = short(node);
            tell(&format!("zone of {id}"), quoted(&node.zone), quoted(&other.zone));
            let capacities = [node, other].map(|node| node.capacity_bytes.to_string());
            let [kept, now] = capacities;
            tell(&format!("capacity_bytes of {id}"), kept, now);
        }
    }
    let lacks = |of: &InitialLayout, node: &LayoutNode| of.nodes.iter().all(|other| other.id != node.id);
    let gone = kept.nodes.iter().filter(|node| lacks(now, node));
    told.extend(gone.map(|node| format!("node {} was removed", short(node))));
    let new = now.nodes.iter().filter(|node| lacks(kept, node));
    told.extend(new.map(|node| format!("node {} was added", short(node))));
    told
}

fn short(node: &LayoutNode) -> String {
    node.id.to_string().chars().take(ID_DIGITS).collect()
}

fn redundancy(layout: &InitialLayout) -> String {
    let words = layout.zone_redundancy.to_string();
    match words.parse::<u8>() {
        Ok(_) => words,
        Err(_) => quoted(&words),
    }
}

/// As TOML has it: no text of a layout has a control character.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

pub fn text(layout: &InitialLayout) -> String {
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
        fn a_layout_is_read_as_it_was_kept(layout in layout()) {
            let kept: Kept = toml::from_str(&text(&layout)).unwrap();
            prop_assert_eq!(kept.initial_layout, layout);
        }
    }

    #[test]
    fn what_was_changed_is_told_and_where_the_rest_is() {
        let home = tempfile::tempdir().unwrap();
        let node = |number: u8| LayoutNode {
            id: NodeName {
                key: PeerId([number; 32]),
                disk: [number; 16],
            },
            zone: "home".to_owned(),
            capacity_bytes: 2_000_000_000_000,
            address: "home:1".to_owned(),
        };
        let began = InitialLayout {
            replication_factor: 1,
            zone_redundancy: Redundancy::default(),
            partitions: 256,
            nodes: vec![node(1), node(2)],
        };
        assert_eq!(differences(home.path(), &began), "", "nothing was kept");
        keep(home.path(), &began).unwrap();
        let mut now = began.clone();
        now.nodes[0].zone = "hoem".to_owned();
        now.nodes[1].address = "elsewhere:1".to_owned();
        let told = differences(home.path(), &now);
        assert!(
            told.starts_with(" (zone of 0101010101010101 was \"home\", not \"hoem\"; ") && told.contains(FILE),
            "{told}"
        );
        now.partitions = 64;
        now.nodes[1] = node(3);
        let told = differences(home.path(), &now);
        assert!(
            told.contains("partitions was 256, not 64") && told.contains(", and 1 more"),
            "{told}"
        );
    }
}
