//! The tolerance of clusters with relayed links.

use trellis_link::RelayedLink;
use trellis_spec::layout::assign;

use super::*;

/// The tolerance of nodes that are each given as the letter of their zone. Upper case marks a reachable node. The first
/// `storage` nodes each store all data, and the others are gateways.
fn tolerance(zones: &str, storage: u8) -> Tolerance {
    let nodes = Vec::from_iter((1..).zip(zones.chars()));
    let members = nodes.iter().map(|(number, zone)| Member {
        zone: zone.to_ascii_lowercase().to_string(),
        role: if *number <= storage { member(*number).role } else { assign::Role::Gateway },
        ..member(*number)
    });
    let layout = initial(members.collect(), storage, 16).unwrap();
    let keys = |is_reachable| {
        let matching = nodes.iter().filter(|(_, zone)| zone.is_uppercase() == is_reachable);
        Vec::from_iter(matching.map(|(number, _)| PeerId(member(*number).key)))
    };
    let relays = keys(true);
    let ends = keys(false);
    let mut links = Vec::new();
    for (index, first) in ends.iter().enumerate() {
        links.extend(ends[..index].iter().map(|second| RelayedLink {
            ends: [*first, *second],
            in_use: relays[..1].iter().copied().collect(),
            standby: relays[1..].iter().copied().collect(),
        }));
    }
    Tolerance::with_relays(&Knowledge::of(layout), &BTreeSet::new(), &links)
}

#[test]
fn tolerance_counts_the_failure_of_relays() {
    for (zones, storage, nodes_and_zones, critical, is_limited) in [
        ("abcV", 3, (0, 0), "v", true),
        ("Abc", 3, (0, 0), "a", true),
        ("abcVW", 3, (1, 1), "", false),
        ("AbcV", 3, (1, 1), "", false),
        ("abcVV", 3, (1, 0), "v", true),
        ("abcdeVW", 5, (1, 1), "", true),
        ("abcdeUVW", 5, (2, 2), "", false),
        // The link between two gateways carries no quorum.
        ("ABCde", 3, (1, 1), "", false),
    ] {
        let stated = tolerance(zones, storage);
        let serving = stated.without_stopping;
        assert_eq!((serving.nodes, serving.zones), nodes_and_zones, "{zones}");
        assert_eq!(stated.critical_zones.concat(), critical, "{zones}");
        assert_eq!(stated.summary.contains("Relays limit"), is_limited, "{zones}");
        assert_eq!(stated.without_data_loss.nodes, usize::from(storage / 2), "{zones}");
    }
}
