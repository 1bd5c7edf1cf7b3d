//! Fuzz targets for parsers that are public, and therefore need no special entry point in their crate.

use std::collections::BTreeSet;

use trellis_admin::layout::{Apply, Change, Force, Staged, draft};
use trellis_admin::{NewBucket, NewKeyName, NewNode};
use trellis_cluster::decode;
use trellis_cluster::folder::NodeName;
use trellis_config::membership::{AddressBook, Contact, StoredContacts};
use trellis_link::PeerId;
use trellis_model::claim::transcript::{Scenario, for_nodes};
use trellis_model::trace::{TraceFile, replay};
use trellis_node::fuzzing::{check_json_round_trip, check_round_trip};
use trellis_spec::layout::{Knowledge, Layout};
use trellis_spec::register::Cell;
use trellis_spec::row::{BlockName, BlockReference, Row};

use super::samples::{all_layouts, node_names};
use crate::history::{check, file};

/// Longer histories are only parsed, because the time to check them can grow quickly with their length.
const HISTORY_MAX_OPERATIONS: usize = 64;

/// A stored row, or a reference to a block.
pub(super) fn rows(data: &[u8]) {
    check_round_trip::<Cell<Row>>(data);
    check_round_trip::<BlockReference>(data);
}

/// A layout from a peer. It is queried in every way that a node may use before it has validated the layout.
pub(super) fn layouts(data: &[u8]) {
    check_round_trip::<Layout>(data);
    let Ok(layout) = decode::<Layout>(data) else { return };
    let _ = layout.check(None);
    let copy = layout.clone();
    assert_eq!(copy.hash(), layout.hash());
    let first_node = layout.members.first().map(|member| member.id).unwrap_or_default();
    let mut knowledge = Knowledge::of(layout.clone());
    for partition in layout.partitions().take(64).chain([layout.partition_of(data)]) {
        let view = knowledge.view(partition);
        for node in layout.replicas(partition) {
            assert!(layout.holds(node, partition), "a replica holds its partition");
        }
        let _ = knowledge.admit::<trellis_spec::flaw::Sound>(first_node, partition, view);
    }
    let _ = knowledge.learn(copy);
}

/// Requests to the admin API, and the file of staged changes. A layout is computed from any changes that can be staged.
pub(super) fn admin_requests(data: &[u8]) {
    let _ = check_json_round_trip::<Apply>(data);
    let _ = check_json_round_trip::<Force>(data);
    let _ = check_json_round_trip::<NewNode>(data);
    let _ = check_json_round_trip::<NewKeyName>(data);
    let _ = check_json_round_trip::<NewBucket>(data);
    let [newest, ..] = all_layouts();
    let mut staged = check_json_round_trip::<Staged>(data).unwrap_or_default();
    if let Some(change) = check_json_round_trip::<Change>(data)
        && let Err(error) = staged.stage(&newest, &node_names(&newest), &BTreeSet::new(), change)
    {
        assert!(!error.to_string().is_empty());
    }
    let requirements = staged.requirements(&newest);
    if let Ok(proposal) = draft(&Knowledge::of(newest), requirements, &BTreeSet::new()) {
        assert!(proposal.next.check(Some(&proposal.newest)).is_ok());
    }
}

/// The address book as JSON or as a message, and the text forms of node IDs and block hashes.
pub(super) fn contacts(data: &[u8]) {
    check_round_trip::<Contact>(data);
    let text = String::from_utf8_lossy(data);
    if let Ok(name) = text.trim().parse::<NodeName>() {
        assert_eq!(name.to_string().parse(), Ok(name));
    }
    if let Some(name) = BlockName::parse(text.trim()) {
        assert_eq!(name.to_string(), text.trim());
    }
    let Ok(stored) = serde_json::from_slice::<StoredContacts>(data) else {
        return;
    };
    let name = NodeName { key: PeerId([1; 32]), disk: [1; 16] };
    let open = |stored| AddressBook::open(stored, name, Vec::new(), "host".to_owned(), Vec::new());
    let book = open(stored);
    let reopened = open(book.to_stored());
    assert_eq!((reopened.to_stored(), reopened.digest()), (book.to_stored(), book.digest()));
    assert_eq!(reopened.known_peers(), book.known_peers());
}

/// A trace file.
pub(super) fn traces(data: &[u8]) {
    let part = TraceFile::new("0000000000000001-0000000001.trace".to_owned(), data.to_vec());
    assert!(!replay([part]).to_string().is_empty());
}

/// A scenario file, in which the model checker saves a counterexample.
pub(super) fn scenarios(data: &[u8]) {
    if let Err(error) = for_nodes(data) {
        assert!(!error.to_string().is_empty());
    }
    let Ok(scenario) = serde_json::from_slice::<Scenario>(data) else {
        return;
    };
    let json = serde_json::to_vec(&scenario).expect("a scenario has only string keys");
    assert_eq!(serde_json::from_slice::<Scenario>(&json).ok().as_ref(), Some(&scenario));
    if let Err(error) = scenario.replay() {
        assert!(!error.to_string().is_empty());
    }
}

/// A history of operations.
pub(super) fn histories(data: &[u8]) {
    let Ok(history) = file::parse(data) else { return };
    if history.len() <= HISTORY_MAX_OPERATIONS {
        let _ = check(&history);
    }
}
