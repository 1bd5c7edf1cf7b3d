//! The finite structure on which one path of a world is checked: its nodes, layouts, stamps and rounds.
//!
//! `docs/development/verification/proof.md` explains these sorts.

use std::collections::BTreeMap;
use std::rc::Rc;

use trellis_spec::layout::View;
use trellis_spec::quorum::majority;
use trellis_spec::register::{Accepted, Content};
use trellis_spec::stamp::Stamp;

use crate::operations::value::RowValue;
use crate::proof::logic::{Sort, Structure};
use crate::worlds::rows::World;
use crate::worlds::rows::show::show_stamp;

/// The name of a symbol, the sorts of its arguments, and the sort of its result.
pub(super) type Signature = (&'static str, &'static [Sort], Sort);

/// The fixed symbols that an [`Instance`] interprets.
pub(super) const FIXED: [Signature; 10] = [
    ("zero", &[], Sort::Stamp),
    ("first", &[], Sort::Layout),
    ("in", &[Sort::Node, Sort::Set], Sort::Bool),
    ("holds", &[Sort::Node, Sort::Layout], Sort::Bool),
    ("maj", &[Sort::Set, Sort::Layout], Sort::Bool),
    ("maj", &[Sort::Set], Sort::Bool),
    ("lo", &[Sort::Round], Sort::Layout),
    ("hi", &[Sort::Round], Sort::Layout),
    ("bal", &[Sort::Round], Sort::Stamp),
    ("tomb", &[Sort::Stamp], Sort::Bool),
];

/// A set of nodes, with one bit for each.
pub(super) type Nodes = u64;

/// The domains of the abstract system for one path. Nodes are numbered from 0 and layouts from 1. Stamps and rounds are
/// added when they first occur.
#[derive(Clone)]
pub(super) struct Instance {
    nodes: usize,
    layouts: Vec<Nodes>,
    pub(super) stamps: Vec<u64>,
    /// The value that each stamp carries, without its body.
    values: BTreeMap<u64, Content<RowValue>>,
    pub(super) rounds: Vec<Rc<Round>>,
}

/// One broadcast of a coordinator under one view.
#[derive(Clone)]
pub(super) struct Round {
    pub(super) purpose: Purpose,
    pub(super) view: View,
    /// The ballot of a prepare, and zero otherwise.
    pub(super) ballot: Stamp,
    /// The replies other than rejections.
    pub(super) replies: Vec<Reply>,
    /// The nodes whose replies were passed to the abstract step `judge`, which selects the newest stamp.
    pub(super) sources: Option<Nodes>,
    pub(super) is_confirmed: bool,
}

/// The activity of the code to which a round corresponds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A request of this operation about the row.
    Request(usize),
    /// A request for rows or for their digest, by this sync (the copying of a partition to a new owner).
    Pull(usize),
    /// The reports that replicas hold this stamp.
    Reports(Stamp),
}

/// The state that a node reported in a round.
#[derive(Clone)]
pub(super) struct Reply {
    pub(super) node: u64,
    pub(super) stamp: Stamp,
    pub(super) value: Option<Accepted<RowValue>>,
    pub(super) promised: Stamp,
    /// The node's purge watermark.
    pub(super) watermark: Stamp,
    /// Whether it has reached the coordinator.
    pub(super) is_received: bool,
}

impl Instance {
    pub(super) fn new(world: &World) -> Self {
        let layout = |nodes: &Vec<u8>| node_set(nodes.iter().map(|node| u64::from(*node)));
        Instance {
            nodes: world.replicas.into(),
            layouts: world.layouts.iter().map(layout).collect(),
            stamps: vec![0],
            values: BTreeMap::new(),
            rounds: Vec::new(),
        }
    }

    pub(super) fn add_stamp(&mut self, stamp: u64) {
        if let Err(position) = self.stamps.binary_search(&stamp) {
            self.stamps.insert(position, stamp);
        }
    }

    /// Records the value of a stamp. Returns false if the stamp already carries another value.
    pub(super) fn add_value(&mut self, value: &Accepted<RowValue>) -> bool {
        let content = value.head().content;
        *self.values.entry(encode(value.ballot)).or_insert(content.clone()) == content
    }

    pub(super) fn round_mut(&mut self, round: usize) -> &mut Round {
        Rc::make_mut(&mut self.rounds[round])
    }

    pub(super) fn replicas(&self, layout: u64) -> Nodes {
        self.layouts[layout as usize - 1]
    }

    /// Whether the nodes include a majority of each of these layouts.
    pub(super) fn is_quorum(&self, nodes: Nodes, layouts: impl IntoIterator<Item = u64>) -> bool {
        let mut replica_sets = layouts.into_iter().map(|layout| self.replicas(layout));
        replica_sets
            .all(|replicas| (nodes & replicas).count_ones() as usize >= majority(replicas.count_ones() as usize))
    }
}

impl Structure for Instance {
    fn size(&self, sort: Sort) -> usize {
        match sort {
            Sort::Node => self.nodes,
            Sort::Set => 1 << self.nodes,
            Sort::Round => self.rounds.len(),
            Sort::Stamp => self.stamps.len(),
            Sort::Layout => self.layouts.len(),
            Sort::Bool => 2,
        }
    }

    fn element(&self, sort: Sort, index: usize) -> u64 {
        match sort {
            Sort::Stamp => self.stamps[index],
            Sort::Layout => index as u64 + 1,
            Sort::Node | Sort::Set | Sort::Round | Sort::Bool => index as u64,
        }
    }

    fn fixed(&self, name: &str, arguments: &[u64]) -> u64 {
        match (name, arguments) {
            ("zero", []) => 0,
            ("first", []) => 1,
            ("in", [node, nodes]) => nodes >> node & 1,
            ("holds", [node, layout]) => self.replicas(*layout) >> node & 1,
            ("maj", [nodes, layout]) => self.is_quorum(*nodes, [*layout]).into(),
            ("maj", [nodes]) => self.is_quorum(*nodes, [1]).into(),
            ("lo", [round]) => self.rounds[*round as usize].view.lo.0,
            ("hi", [round]) => self.rounds[*round as usize].view.hi.0,
            ("bal", [round]) => encode(self.rounds[*round as usize].ballot),
            ("tomb", [stamp]) => (self.values.get(stamp) == Some(&Content::Tombstone)).into(),
            _ => unreachable!("the fixed symbols are checked when the system is read"),
        }
    }
}

impl Round {
    /// The replies that have reached the coordinator.
    pub(super) fn received(&self) -> impl Iterator<Item = &Reply> {
        self.replies.iter().filter(|reply| reply.is_received)
    }

    /// The senders of the received replies that satisfy `test`.
    pub(super) fn senders(&self, test: impl Fn(&Reply) -> bool) -> Nodes {
        node_set(self.received().filter(|reply| test(reply)).map(|reply| reply.node))
    }

    /// The newest stamp in the received replies that satisfy `test`, or zero.
    pub(super) fn newest(&self, test: impl Fn(&Reply) -> bool) -> Stamp {
        let stamps = self.received().filter(|reply| test(reply)).map(|reply| reply.stamp);
        stamps.max().unwrap_or(Stamp::ZERO)
    }
}

pub(super) fn node_set(nodes: impl Iterator<Item = u64>) -> Nodes {
    nodes.fold(0, |set, node| set | 1 << node)
}

/// A number with the same order as the stamp. In a world, the issuer of a stamp is the number of an operation.
pub(super) fn encode(stamp: Stamp) -> u64 {
    stamp.time << 8 | stamp.by.0
}

/// An element in the notation of transcripts.
pub(super) fn show(sort: Sort, element: u64) -> String {
    let node = |node: u64| char::from(b'A' + node as u8);
    match sort {
        Sort::Node => node(element).to_string(),
        Sort::Set => {
            let members: String = (0..64).filter(|bit| element >> bit & 1 == 1).map(node).collect();
            format!("{{{members}}}")
        }
        Sort::Stamp => show_stamp(Stamp::new(element >> 8, element & 0xff)),
        Sort::Round | Sort::Layout | Sort::Bool => element.to_string(),
    }
}
