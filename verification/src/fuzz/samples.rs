//! Valid inputs for the fuzz targets, generated with the encoders of the current version.
//!
//! Each function returns the samples for one target in [`TARGETS`](super::TARGETS).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::iter::repeat_with;

use fastrand::Rng;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_admin::layout::{Apply, Change, Force, Role, Staged};
use trellis_cluster::encode;
use trellis_cluster::folder::NodeName;
use trellis_config::Redundancy;
use trellis_config::membership::{AddressBook, Hint, StoredContacts};
use trellis_env::choices::Choices;
use trellis_link::PeerId;
use trellis_model::trace::TraceFile;
use trellis_node::fuzzing::{layout_reply, layout_request};
use trellis_spec::layout::{Layout, LayoutRequirements, Member, Partition, initial, successor};
use trellis_spec::peer::{CallReply, Envelope};
use trellis_spec::register::Cell;
use trellis_spec::row::{BlockName, BlockReference, Row};
use trellis_spec::trace::MAGIC;

use super::repository;
use crate::simulation::{Scale, Setup, run_recorded};

/// The maximum size of a trace sample. A complete trace is much longer.
const TRACE_MAX_BYTES: usize = 8 << 10;

fn encoded<T: Serialize>(values: impl IntoIterator<Item = T>) -> Vec<Vec<u8>> {
    values.into_iter().map(|value| encode(&value).to_vec()).collect()
}

/// Arbitrary encoded values, so that the samples cover every kind of message.
fn generate(encode_value: impl Fn(&mut Choices) -> Vec<u8>) -> Vec<Vec<u8>> {
    const VALUES: usize = 50;
    const CHOICES: usize = 500;
    let mut random = Rng::with_seed(1);
    let mut choices = || Choices::from_bytes(repeat_with(|| random.u8(..)).take(CHOICES).collect());
    (0..VALUES).map(|_| encode_value(&mut choices())).collect()
}

fn encode_arbitrary<T: Serialize + DeserializeOwned>(choices: &mut Choices) -> Vec<u8> {
    encode(&choices.any::<T>()).to_vec()
}

pub(super) fn rows() -> Vec<Vec<u8>> {
    [generate(encode_arbitrary::<Cell<Row>>), generate(encode_arbitrary::<BlockReference>)].concat()
}

pub(super) fn peer_requests() -> Vec<Vec<u8>> {
    [generate(encode_arbitrary::<Envelope>), generate(layout_request)].concat()
}

pub(super) fn peer_replies() -> Vec<Vec<u8>> {
    [generate(encode_arbitrary::<CallReply>), generate(layout_reply)].concat()
}

fn member(node: u8) -> Member {
    Member::storage([node; 32], [node; 16], format!("zone {}", node % 3), 1 << 40)
}

/// A layout and its successor.
pub(super) fn all_layouts() -> [Layout; 2] {
    let first = initial((1..=4).map(member).collect(), 3, 8).expect("four nodes hold three replicas");
    let requirements =
        LayoutRequirements { members: (2..=6).map(member).collect(), replication_factor: 2, ..first.requirements() };
    let excluded = BTreeMap::from([(Partition(1), BTreeSet::from([member(2).id]))]);
    let second = successor(&first, requirements, excluded).expect("five nodes hold two replicas");
    [first, second]
}

pub(super) fn layouts() -> Vec<Vec<u8>> {
    encoded(all_layouts())
}

/// Layout requests to the admin API, and a file of staged changes.
pub(super) fn admin_requests() -> Vec<Vec<u8>> {
    let node = "0101".to_owned();
    let newest = &all_layouts()[0];
    let assign = Change::Assign {
        node: node.clone(),
        zone: Some("home".to_owned()),
        role: Some(Role::Storage { capacity_bytes: 1 << 40 }),
        tags: Some(vec!["fast".to_owned()]),
    };
    let config = Change::Config {
        replication_factor: Some(2),
        zone_redundancy: Some(Redundancy(newest.redundancy)),
        offline: None,
    };
    let changes = [assign, Change::Remove { node: node.clone() }, config];
    let mut staged = Staged::default();
    for change in changes.clone() {
        staged.stage(newest, &node_names(newest), &BTreeSet::new(), change).expect("its nodes are known");
    }
    let force = Force { lost: vec![node], epoch: 1, version: Some(3), allow_recently_seen: true };
    let mut bodies: Vec<Vec<u8>> = changes.iter().map(json).collect();
    bodies.extend([json(&staged), json(&Apply { version: Some(3), hash: Some("1a2b3c4d".to_owned()) }), json(&force)]);
    bodies
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the value has only string keys")
}

/// The names of the nodes in a layout.
pub(super) fn node_names(layout: &Layout) -> BTreeSet<NodeName> {
    let name = |member: &Member| NodeName { key: PeerId(member.key), disk: member.disk };
    layout.members.iter().map(name).collect()
}

/// Sequences of the frames that a peer connection carries: requests, replies and control frames.
pub(super) fn frames() -> Vec<Vec<u8>> {
    let frame = |kind: u8, head: &[u8], body: &[u8]| {
        let lengths = [head, body].map(|part| u32::try_from(part.len()).unwrap_or_default().to_le_bytes());
        [&[kind][..], &7_u64.to_le_bytes(), &lengths[0], &lengths[1], head, body].concat()
    };
    let input = |frames: &[Vec<u8>]| [&[0][..], &frames.concat()].concat();
    let request = frame(1, b"request1", b"block");
    let small = [frame(3, &[1; 8], b""), frame(4, b"", b""), frame(5, b"", b""), frame(6, b"", b"")];
    vec![
        input(&[request.clone(), frame(2, b"reply1", b"")]),
        input(&[small.as_slice(), &[request]].concat()),
        input(&[frame(2, b"", &[8; 5000])]),
    ]
}

/// Segments of the commit log.
pub(super) fn log() -> Vec<Vec<u8>> {
    trellis_node::fuzzing::log_samples()
}

/// The entries of an address book, its file, and the text forms of a node ID and a block hash.
pub(super) fn contacts() -> Vec<Vec<u8>> {
    let name = |node: u8| NodeName { key: PeerId([node; 32]), disk: [node; 16] };
    let open = |node| {
        let addresses = vec!["192.0.2.7:3901".to_owned(), "[2001:db8::1]:3901".to_owned()];
        AddressBook::open(StoredContacts::default(), name(node), addresses, "host".to_owned(), Vec::new())
    };
    let mut book = open(1);
    book.merge(open(2).own_contact().clone());
    let hint = Hint { name: name(3), address: "three.example.org:3901".to_owned() };
    book.introduce(hint).expect("the address is valid");
    let stored = json(&book.to_stored());
    let mut contacts = encoded(book.contacts());
    contacts.extend([stored, name(4).to_string().into_bytes(), BlockName::of(b"hello").to_string().into_bytes()]);
    contacts
}

/// The start of a short run's trace, and one record of each kind from a longer run.
pub(super) fn traces() -> Vec<Vec<u8>> {
    let mut setup = Setup::new(1, 1);
    setup.scale = Scale { fault_time_max_s: 2, ..Scale::default() };
    let (_, parts) = run_recorded(setup);
    let trace_starts = parts.into_iter().take(2).map(|mut part| {
        part.bytes.truncate(TRACE_MAX_BYTES);
        part.bytes
    });
    let (_, longer_trace) = run_recorded(Setup::new(2, 3));
    trace_starts.chain(one_of_each_kind(&longer_trace)).collect()
}

/// For each kind of record in these trace files, a minimal file with the opening record and one record of that kind.
fn one_of_each_kind(parts: &[TraceFile]) -> Vec<Vec<u8>> {
    let mut kinds = BTreeMap::new();
    for part in parts {
        let mut rest = part.bytes.get(MAGIC.len()..).unwrap_or_default();
        let mut first_frame = None;
        while let Some((length, record)) = rest.split_first_chunk() {
            let (frame, next) = rest.split_at((length.len() + u32::from_le_bytes(*length) as usize).min(rest.len()));
            let first_frame = *first_frame.get_or_insert(frame);
            // The first byte of a record is its kind.
            if let Some(kind) = record.first().filter(|_| frame.len() <= TRACE_MAX_BYTES) {
                kinds.entry(*kind).or_insert_with(|| [&MAGIC[..], first_frame, frame].concat());
            }
            rest = next;
        }
    }
    kinds.into_values().collect()
}

pub(super) fn scenarios() -> Vec<Vec<u8>> {
    let entries = fs::read_dir(repository().join("model/scenarios")).into_iter().flatten();
    let mut files: Vec<_> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
    files.sort();
    files.into_iter().filter_map(|file| fs::read(file).ok()).collect()
}

pub(super) fn configs() -> Vec<Vec<u8>> {
    fs::read(repository().join("deploy/trellis.example.toml")).into_iter().collect()
}
