//! One partition with one replica, which up to four layouts assign to three nodes.
//!
//! A node's *tenure* is a sequence of layouts in which it is the owner, and each tenure has its own rows. The world of
//! rows checks the requests during a transition. This world checks the decisions between transitions, with the
//! functions that nodes call: which layout can follow, which announcements of a finished *sync* (a copy of the
//! partition) count, and which rows are obsolete.
//!
//! | Letter | Actor |
//! |---|---|
//! | `P` | Proposes a layout with any owner. |
//! | `S` | The newest owner syncs and announces that, or the older layouts are retired. |
//! | `D` | Any node deletes its obsolete rows. |
//! | `F` | A coordinator that has forced another layout under the newest number sends a request to the owner. |

use std::collections::BTreeSet;

use trellis_spec::layout::{
    Announcement, AnnouncementSet, Knowledge, Layout, LayoutMark, LayoutVersion, Member, check_candidate, initial,
};
use trellis_spec::quorum::NodeId;

use super::{Action, Findings, System};
use crate::worlds::rules::{MutantRules, PARTITION};

const KEEPS_ROWS: &str = "the owner in the oldest active layout has the rows";
const REJECTS_RIVAL: &str = "no request is served under another layout with the same number";
const DELETED: &str = "a node deletes the rows of a former tenure";

const NODES: u8 = 3;
const LAST_LAYOUT: LayoutVersion = LayoutVersion(4);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    knowledge: Knowledge,
    announcements: AnnouncementSet,
    /// The tenures that have the rows: each node, and the layout at which it entered.
    copies: BTreeSet<(NodeId, LayoutVersion)>,
}

fn with_owner(layout: Layout, member: usize) -> Layout {
    let assignment = vec![vec![member as u16]];
    Layout { assignment, ..layout }
}

impl Cluster {
    fn owner(&self, version: LayoutVersion) -> Option<NodeId> {
        self.knowledge.layout(version)?.replicas(PARTITION).first().copied()
    }

    /// The tenure that serves the requests to the owner in a layout.
    fn tenure(&self, version: LayoutVersion) -> Option<(NodeId, LayoutVersion)> {
        let node = self.owner(version)?;
        Some((node, self.knowledge.entered(node, PARTITION)?))
    }

    fn has_rows(&self, version: LayoutVersion) -> bool {
        self.tenure(version).is_some_and(|tenure| self.copies.contains(&tenure))
    }
}

impl System for Cluster {
    const INVARIANTS: &[&str] = &[KEEPS_ROWS, REJECTS_RIVAL];
    const WITNESSES: &[&str] = &[DELETED];

    fn new(_: &str, _: usize) -> Self {
        let member = |index: u8| Member {
            id: NodeId(u64::from(index) + 1),
            ..Member::storage([index; 32], [index; 16], index.to_string(), 1)
        };
        let first = initial((0..NODES).map(member).collect(), 1, 1).expect("there are enough members");
        let mut cluster = Cluster {
            knowledge: Knowledge::of(with_owner(first, 0)),
            announcements: AnnouncementSet::default(),
            copies: BTreeSet::new(),
        };
        cluster.copies.extend(cluster.tenure(LayoutVersion(1)));
        cluster
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'P' => ("operator", NODES.into()),
            'S' => ("sync", 2),
            'D' => ("cleanup", LAST_LAYOUT.0 as usize),
            _ => ("coordinator", NODES.into()),
        }
    }

    fn step(&mut self, letter: char, Action { choice, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        let view = self.knowledge.view(PARTITION);
        let newest = self.knowledge.newest()?.clone();
        let node = self.owner(view.hi)?;
        let description = match (letter, choice) {
            ('P', _) if view.hi < LAST_LAYOUT => {
                let version = view.hi.next();
                let previous = newest.hash();
                let next = with_owner(Layout { version, previous, ..newest }, choice);
                check_candidate::<MutantRules>(&self.knowledge, &next, |_| view.lo).ok()?;
                self.knowledge.learn(next).ok()?;
                "elect a layout"
            }
            ('S', 0) => {
                if (view.lo.0..view.hi.0).any(|version| self.has_rows(LayoutVersion(version))) {
                    self.copies.extend(self.tenure(view.hi));
                }
                let partition = PARTITION;
                let version = view.hi;
                let announcement = Announcement { node, partition, version };
                (self.announcements.record(&self.knowledge, &announcement)).then_some("sync the partition")?
            }
            ('S', _) => {
                let certificate = self.announcements.certificate::<MutantRules>(&self.knowledge, node, PARTITION)?;
                self.knowledge.retire(&certificate);
                "retire the older layouts"
            }
            ('D', _) => {
                let (node, entered) = *self.copies.iter().nth(choice)?;
                (self.announcements.is_obsolete::<MutantRules>(&self.knowledge, node, PARTITION, entered))
                    .then_some(())?;
                findings.witness(DELETED, self.copies.remove(&(node, entered)));
                "delete obsolete rows"
            }
            ('F', _) => {
                let rival = with_owner(newest.clone(), choice);
                let fencing = self.knowledge.fencing_state(node, PARTITION);
                let is_served = fencing.admit::<MutantRules>(PARTITION, view).is_ok()
                    && !fencing.is_contradicted(LayoutMark::of(&newest.hash()), view, LayoutMark::of(&rival.hash()));
                findings.require(REJECTS_RIVAL, is_served == (rival == newest));
                "send a request"
            }
            _ => return None,
        };
        findings.require(KEEPS_ROWS, self.has_rows(self.knowledge.view(PARTITION).lo));
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let view = self.knowledge.view(PARTITION);
        let owner = |version| Some(format!("layout {version}: node {}", self.owner(LayoutVersion(version))?.0));
        let copies =
            (self.copies.iter()).map(|(node, entered)| format!("node {} has rows since layout {}", node.0, entered.0));
        let oldest = format!("layout {} is the oldest active one", view.lo.0);
        (1..=view.hi.0).filter_map(owner).chain([oldest]).chain(copies).collect()
    }
}
