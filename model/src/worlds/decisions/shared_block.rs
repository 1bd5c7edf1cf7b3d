//! A former owner's block whose only reference is that of a dead version ([`trellis_spec::handover`]).
//!
//! Node 0 has left the partition, and three owners have the block. A client can copy the object, which shares the block
//! under another version. The initial state is `b:`.
//!
//! | Letter | Actor |
//! |---|---|
//! | `C` | Copies the object, with a reference on any majority of the owners, or deletes the object or the copy. |
//! | `X` | Destroys the block of one owner, or corrupts the references of one. |
//! | `O` | One owner drops the references of dead versions, and deletes the block with the last one. |
//! | `H` | The former owner collects the evidence of any subset of the owners, and releases its reference. |
//! | `G` | The garbage collector of the former owner drops its reference, or that of a write after the force. |
//! | `F` | Forces a layout that loses the rows, and then assigns the partition to the former owner again. |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use trellis_spec::handover::{OwnerBlock, may_collect, may_release_dead};
use trellis_spec::layout::{Forced, Knowledge, Layout, Member, initial, retains_permanently};
use trellis_spec::quorum::NodeId;
use trellis_spec::share::Pieces;

use super::{Action, Findings, System};
use crate::worlds::rules::{MutantRules, PARTITION};

const KEEPS_SHARED: &str = "the last intact copy of a block that a copy of the object uses is kept";
const KEEPS_RETAINED: &str = "the block of an object whose row a forced layout has lost is kept";
const RELEASES: &str = "a former owner releases a dead reference if all owners reply, and none has lost anything";
const COLLECTS: &str = "an owner collects the dead references that were written after the force";
const FREED: &str = "the former owner drops a dead reference";

const FORMER_OWNER: NodeId = NodeId(0);
const OWNERS: usize = 3;
const SUBSETS: usize = 1 << OWNERS;

/// The newest layout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Left,
    Forced,
    OwnerAgain,
}

/// The former owner's knowledge in each stage.
static KNOWLEDGE: LazyLock<[Knowledge; 3]> = LazyLock::new(|| {
    let member = |index: u8| Member {
        id: NodeId(index.into()),
        ..Member::storage([index; 32], [index; 16], index.to_string(), 1)
    };
    let members = (0..=OWNERS as u8).map(member).collect();
    let first = initial(members, OWNERS as u8, 1).expect("there are enough members");
    let mut knowledge = Knowledge::of(Layout {
        assignment: vec![vec![0, 1, 2]],
        ..first
    });
    let force = Forced {
        doubtful: BTreeSet::from([PARTITION]),
        ..Forced::default()
    };
    [([1, 2, 3], None), ([1, 2, 3], Some(force)), ([0, 1, 2], None)].map(|(owners, forced)| {
        let newest = knowledge.newest().expect("there is a first layout").clone();
        let next = Layout {
            version: newest.version.next(),
            previous: newest.hash(),
            assignment: vec![owners.to_vec()],
            forced,
            ..newest
        };
        knowledge.learn(next).expect("the layout follows the newest one");
        knowledge.clone()
    })
});

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Version {
    #[default]
    Unwritten,
    Live,
    Deleted,
    /// It is dead only because the force has lost its row.
    Lost,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Owner {
    refers_for_original: bool,
    refers_for_copy: bool,
    has_corrupt_references: bool,
    has_block: bool,
}

impl Owner {
    fn evidence(self) -> Option<OwnerBlock> {
        if self.has_corrupt_references {
            return None;
        }
        Some(
            match (self.refers_for_original || self.refers_for_copy, self.has_block) {
                (false, _) => OwnerBlock::Unreferenced,
                (true, false) => OwnerBlock::Referenced(Pieces::NONE),
                (true, true) => OwnerBlock::Referenced(Pieces::COPY),
            },
        )
    }

    fn is_healthy(self) -> bool {
        self.evidence()
            .is_some_and(|block| block != OwnerBlock::Referenced(Pieces::NONE))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    stage: Stage,
    original: Version,
    copy: Version,
    owners: [Owner; OWNERS],
    is_removed: bool,
}

fn owner_id(index: usize) -> NodeId {
    NodeId(index as u64 + 1)
}

/// The owners whose bits are set.
fn subset(bits: usize) -> impl Iterator<Item = usize> {
    (0..OWNERS).filter(move |owner| bits >> owner & 1 == 1)
}

impl Cluster {
    fn knowledge(&self) -> &'static Knowledge {
        &KNOWLEDGE[self.stage as usize]
    }

    fn write(&mut self, choice: usize) -> Option<&'static str> {
        if let Some(version) = choice.checked_sub(SUBSETS) {
            let version = if version == 0 {
                &mut self.original
            } else {
                &mut self.copy
            };
            *version = (*version == Version::Live).then_some(Version::Deleted)?;
            return Some("delete an object");
        }
        let may_copy = self.original == Version::Live && self.copy == Version::Unwritten;
        let is_stored = subset(choice).filter(|owner| self.owners[*owner].has_block).count() > OWNERS / 2;
        self.copy = (may_copy && is_stored).then_some(Version::Live)?;
        subset(choice).for_each(|owner| self.owners[owner].refers_for_copy = true);
        Some("copy the object")
    }

    fn damage(&mut self, choice: usize) -> Option<&'static str> {
        let has_corruption = self.owners.iter().any(|owner| owner.has_corrupt_references);
        let owner = &mut self.owners[choice / 2];
        if choice.is_multiple_of(2) {
            owner.has_block = false;
            return Some("destroy a block");
        }
        owner.has_corrupt_references = (!has_corruption).then_some(true)?;
        Some("corrupt the references of an owner")
    }

    fn collect_on_owner(&mut self, index: usize) -> Option<&'static str> {
        let owner = Some(&mut self.owners[index]).filter(|owner| !owner.has_corrupt_references)?;
        owner.refers_for_original &= self.original == Version::Live;
        owner.refers_for_copy &= self.copy == Version::Live;
        owner.has_block &= owner.refers_for_original || owner.refers_for_copy;
        Some("collect garbage on an owner")
    }

    fn hand_over(&mut self, replying: usize, findings: &mut Findings) -> Option<&'static str> {
        if self.original == Version::Live || retains_permanently(self.knowledge(), FORMER_OWNER, PARTITION) {
            return None;
        }
        let evidence_of = |owner: usize| Some((owner_id(owner), self.owners[owner].evidence()?));
        let evidence: BTreeMap<NodeId, OwnerBlock> = subset(replying).filter_map(evidence_of).collect();
        let owners = Vec::from_iter((0..OWNERS).map(owner_id));
        if may_release_dead::<MutantRules>(Pieces::COPY, &owners, &evidence) {
            return self.remove(findings);
        }
        let is_healthy = self.owners.iter().all(|owner| owner.is_healthy());
        findings.require(RELEASES, !is_healthy || replying != SUBSETS - 1);
        findings.violated.map(|_| "keep the block")
    }

    fn collect(&mut self, is_later_write: bool, findings: &mut Findings) -> Option<&'static str> {
        let predates_force = self.stage != Stage::Left && !is_later_write;
        let is_allowed = may_collect::<MutantRules>(self.knowledge(), FORMER_OWNER, PARTITION, predates_force);
        if is_later_write {
            (self.stage == Stage::OwnerAgain).then_some(())?;
            findings.require(COLLECTS, is_allowed);
            findings.witness(FREED, is_allowed);
            return Some("collect the block of a later write");
        }
        (is_allowed && self.original != Version::Live).then_some(())?;
        self.remove(findings)
    }

    fn remove(&mut self, findings: &mut Findings) -> Option<&'static str> {
        let has_other_copy = self.owners.iter().any(|owner| owner.has_block);
        findings.require(KEEPS_SHARED, self.copy != Version::Live || has_other_copy);
        findings.require(KEEPS_RETAINED, ![self.original, self.copy].contains(&Version::Lost));
        findings.witness(FREED, true);
        self.is_removed = true;
        Some("drop the reference, and delete the block")
    }

    fn change_layout(&mut self) -> Option<&'static str> {
        match self.stage {
            Stage::Left => {
                self.stage = Stage::Forced;
                for version in [&mut self.original, &mut self.copy] {
                    if *version == Version::Live {
                        *version = Version::Lost;
                    }
                }
                Some("force a layout that loses the rows")
            }
            Stage::Forced => {
                self.stage = Stage::OwnerAgain;
                Some("assign the partition to the former owner")
            }
            Stage::OwnerAgain => None,
        }
    }
}

impl System for Cluster {
    const INVARIANTS: &[&str] = &[KEEPS_SHARED, KEEPS_RETAINED, RELEASES, COLLECTS];
    const WITNESSES: &[&str] = &[FREED];

    fn new(_: &str, _: usize) -> Self {
        let owner = Owner {
            refers_for_original: true,
            has_block: true,
            ..Owner::default()
        };
        Cluster {
            original: Version::Live,
            owners: [owner; OWNERS],
            ..Cluster::default()
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'C' => ("client", SUBSETS + 2),
            'X' => ("disk", 2 * OWNERS),
            'O' => ("owner", OWNERS),
            'H' => ("handover", SUBSETS),
            'G' => ("collector", 2),
            _ => ("operator", 1),
        }
    }

    fn step(&mut self, letter: char, Action { choice, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        if self.is_removed {
            return None;
        }
        match letter {
            'C' => self.write(choice),
            'X' => self.damage(choice),
            'O' => self.collect_on_owner(choice),
            'H' => self.hand_over(choice, findings),
            'G' => self.collect(choice == 1, findings),
            _ => self.change_layout(),
        }
    }

    fn facts(&self) -> Vec<String> {
        let versions = format!("original {:?}, copy {:?}, {:?}", self.original, self.copy, self.stage);
        let owners = self.owners.iter().enumerate();
        let owners = owners.map(|(index, owner)| format!("owner {index}: {:?}", owner.evidence()));
        owners.chain([versions]).collect()
    }
}
