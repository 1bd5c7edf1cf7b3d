//! The grace period on a node that is low on space ([`trellis_spec::block::UnreadableSince`]).
//!
//! All versions share the same blocks. The script's initial state gives the number of blocks. The node tracks only one
//! shared block. A download can start until its version is replaced, so every state is checked for data that could be
//! deleted earlier than a grace period after that.
//!
//! | Letter | Actor |
//! |---|---|
//! | `T` | Advances the time. |
//! | `S` | A version that is replaced and collected. |
//! | `V` | A version that also has a manifest page, and that a delayed write can make current once more. |
//! | `R` | Restarts the node. |

use trellis_spec::block::{
    DropOutcome, GracePeriods, Mark, ReferenceState, UnreadableSince, drop_reference, is_dependent_due, removable,
};
use trellis_spec::register::OpId;
use trellis_spec::row::{Address, BlockName, BucketId, Manifest, Row, VersionId};

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const KEEPS_BLOCKS: &str = "a block outlives all its versions by the grace period";
const KEEPS_PAGES: &str = "a manifest page outlives its version by the grace period";
const STALE_READ_HAS_BLOCKS: &str = "a local read returns no object whose blocks can have been deleted";
const DELETED: &str = "a block can be deleted";

const PERIODS: GracePeriods = GracePeriods { normal_ms: 4, low_space_ms: 2 };
const END_MS: u64 = 3;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Node {
    now_ms: u64,
    /// The versions of the first two actors.
    versions: Vec<Version>,
    /// The number of versions that still have their references.
    references: usize,
    marks: Vec<Option<Mark>>,
    unreadable: UnreadableSince,
    /// When the version with the manifest page was proved unable to become current again.
    dead_since_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Version {
    stage: Stage,
    /// How often it has been replaced, and when it last was.
    replacements: u8,
    replaced_ms: u64,
    has_page: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Current,
    Replaced,
    Dead,
    Dropped,
}

impl Node {
    fn advance_version(&mut self, letter: char, Action { actor, choice }: Action) -> Option<&'static str> {
        let version = &mut self.versions[actor];
        let now_ms = self.now_ms;
        let id = (Address::bucket(BucketId::default()), VersionId([actor as u8; 16]));
        let op = OpId([version.replacements; 16]);
        Some(match (version.stage, choice) {
            (Stage::Current, 0) => {
                (version.stage, version.replaced_ms) = (Stage::Replaced, now_ms);
                (version.replacements, version.has_page) = (version.replacements + 1, letter == 'V');
                "replace the version"
            }
            (Stage::Replaced, 0) => {
                self.unreadable.on_dead::<MutantRules>(&id, Some(op));
                version.stage = Stage::Dead;
                self.dead_since_ms = self.dead_since_ms.or(version.has_page.then_some(now_ms));
                "prove the version dead"
            }
            (Stage::Replaced, 1) => {
                self.unreadable.record(id, Some(op), now_ms);
                "observe the replacement"
            }
            (Stage::Replaced, _) if version.replacements == 1 => {
                version.stage = Stage::Current;
                "make the version current again"
            }
            (Stage::Dead, 0) => {
                (version.stage, self.references) = (Stage::Dropped, self.references - 1);
                for (index, mark) in self.marks.iter_mut().enumerate() {
                    let block = BlockName([index as u8; 32]);
                    let since_ms = self.unreadable.block_since_us::<MutantRules>(&id, block, now_ms);
                    let outcome = drop_reference(self.references > 0, since_ms);
                    self.unreadable.record_drop(block, since_ms, outcome);
                    if let DropOutcome::Replaced(new) = outcome {
                        *mark = Some(new);
                    }
                }
                "drop the references"
            }
            _ => return None,
        })
    }

    fn check(&self, findings: &mut Findings) {
        let grace_ms = PERIODS.period_ms(true);
        let age_ms = |version: &Version| self.now_ms - version.replaced_ms;
        let is_removable = |mark: &Mark| removable(ReferenceState::Marked(*mark), self.now_ms, grace_ms);
        if self.marks.iter().flatten().any(is_removable) {
            // A replica that still returns a replaced version has been stale at least since that version was replaced.
            let staleness_ms = self.versions.iter().map(age_ms).min().unwrap_or_default();
            findings.require(KEEPS_BLOCKS, staleness_ms >= grace_ms);
            findings.require(STALE_READ_HAS_BLOCKS, !PERIODS.covers_staleness::<MutantRules>(staleness_ms));
            findings.witness(DELETED, true);
        }
        let page = Row::Manifest(Manifest::Blocks(Vec::new()));
        let is_due = |since_ms: u64| is_dependent_due::<MutantRules>(&page, self.now_ms - since_ms, grace_ms);
        if self.dead_since_ms.is_some_and(is_due) {
            let mut owners = self.versions.iter().filter(|version| version.has_page);
            findings.require(KEEPS_PAGES, owners.all(|version| age_ms(version) >= grace_ms));
        }
    }
}

impl System for Node {
    const INVARIANTS: &[&str] = &[KEEPS_BLOCKS, KEEPS_PAGES, STALE_READ_HAS_BLOCKS];
    const WITNESSES: &[&str] = &[DELETED];

    /// The script starts with its two versions.
    fn new(initial: &str, _: usize) -> Self {
        Node {
            now_ms: 0,
            versions: vec![Version::default(); 2],
            references: 2,
            marks: vec![None; initial.parse().expect("the initial state is the number of blocks")],
            unreadable: UnreadableSince::new(1),
            dead_since_ms: None,
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'T' => ("time", 1),
            'R' => ("node", 1),
            'S' => ("version", 2),
            _ => ("version", 3),
        }
    }

    fn step(&mut self, letter: char, action: Action, findings: &mut Findings) -> Option<&'static str> {
        let description = match letter {
            'T' => (self.now_ms < END_MS).then(|| {
                self.now_ms += 1;
                "advance"
            })?,
            'R' => {
                (self.unreadable, self.dead_since_ms) = (UnreadableSince::new(1), None);
                "restart"
            }
            _ => self.advance_version(letter, action)?,
        };
        self.check(findings);
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let marks = self.marks.iter().enumerate();
        let marks = marks.filter_map(|(block, mark)| Some(format!("block {block} is marked at {}", (*mark)?.since_us)));
        [format!("time {}", self.now_ms)].into_iter().chain(marks).collect()
    }
}
