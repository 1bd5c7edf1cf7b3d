//! A former owner's decision about one row or one block of which its three owners can lose their copies
//! ([`trellis_spec::handover`]). The former owner's value is acknowledged, and the third owner may have missed it.
//!
//! | Letter | Actor |
//! |---|---|
//! | `W` | Delivers a later write to one owner. It has another body, or only other tags. |
//! | `C` | Corrupts the body or the head of one owner, or replaces corrupt heads with placeholders. |
//! | `H` | The former owner collects the evidence of any subset of the owners, and acts on the verdict. |
//! | `G` | The garbage collector inquires about the former owner's version, once the owners have placeholders. |
//! | `B` | Destroys the block of one owner, or lets the former owner verify it on any subset of the owners. |
//!
//! The initial state is `h:`, or `hl:` with an owner that lags behind.

use std::collections::BTreeMap;

use trellis_spec::block::{Finding, Inquiry};
use trellis_spec::handover::{Evidence, Fingerprint, OwnerRow, Verdict, accepts_body, verdict};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Attempt, Content, Reply, Step};
use trellis_spec::row::{Address, BlockName, Body, BucketId, Inline, Object, Row};
use trellis_spec::share::{Pieces, may_release};
use trellis_spec::stamp::Stamp;

use super::key::{object, replica_sets};
use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const KEEPS_BODY: &str = "the last intact copy of a body that a quorum can name is kept";
const KEEPS_ROW: &str = "a row is kept while the owners have lost its metadata, and have no later value";
const KEEPS_BLOCK: &str = "the last intact copy of a block is kept";
const KEEPS_VERSION: &str = "the blocks of a version are not collected while its row is a placeholder";
const REMOVES: &str = "a former owner removes its row if all owners reply, and none has lost anything";
const SUPPLIES: &str = "an owner restores a body from the former owner";

const OWNERS: usize = 3;
const SUBSETS: usize = 1 << OWNERS;

/// The values of the row, in the order of their ballots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Write {
    Earlier,
    /// The former owner's value.
    Own,
    Tagged,
    Overwritten,
}

impl Write {
    fn fingerprint(self) -> Fingerprint {
        Fingerprint::new([self as u8; 16], Stamp::new(self as u64 + 1, 0))
    }

    fn body(self) -> BlockName {
        let origin = if self == Write::Tagged { Write::Own } else { self };
        BlockName([origin as u8 + 1; 32])
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Replica {
    Intact(Write),
    Bodiless(Write),
    Corrupt,
    Placeholder,
}

impl Replica {
    fn value(self) -> Option<Write> {
        match self {
            Replica::Intact(write) | Replica::Bodiless(write) => Some(write),
            Replica::Corrupt | Replica::Placeholder => None,
        }
    }

    fn report(self) -> OwnerRow {
        match self {
            Replica::Intact(write) => OwnerRow::Intact(write.fingerprint()),
            Replica::Bodiless(write) => OwnerRow::Bodiless(write.fingerprint(), write.body()),
            Replica::Corrupt => OwnerRow::Corrupt,
            Replica::Placeholder => OwnerRow::Placeholder,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Owners {
    rows: [Replica; OWNERS],
    blocks: [bool; OWNERS],
    is_removed: bool,
}

/// The owners whose bits are set.
fn subset(bits: usize) -> impl Iterator<Item = usize> {
    (0..OWNERS).filter(move |owner| bits >> owner & 1 == 1)
}

impl Owners {
    /// Whether the newest value of some quorum has the former owner's body.
    fn names_own_body(&self) -> bool {
        let newest_without = |absent| {
            let others = (0..OWNERS).filter(|owner| *owner != absent);
            others.filter_map(|owner| self.rows[owner].value()).max()
        };
        let mut readable = (0..OWNERS).filter_map(newest_without);
        readable.any(|write| write.body() == Write::Own.body())
    }

    fn hand_over(&mut self, replying: usize, findings: &mut Findings) -> Option<&'static str> {
        let own = Write::Own;
        let evidence_of = |owner: usize| {
            let evidence =
                Evidence::of_row::<MutantRules>(own.fingerprint(), Some(own.body()), self.rows[owner].report());
            (NodeId(owner as u64), evidence)
        };
        let evidence: BTreeMap<NodeId, Evidence> = subset(replying).map(evidence_of).collect();
        let verdict = verdict::<MutantRules>(&replica_sets(OWNERS), &evidence, true);
        let is_healthy = self.rows.iter().all(|row| matches!(row, Replica::Intact(_)));
        findings.require(REMOVES, verdict == Verdict::Remove || !is_healthy || replying != SUBSETS - 1);
        if verdict == Verdict::Supply {
            for owner in subset(replying) {
                let value = self.rows[owner].value();
                if let Some(write) = value.filter(|write| accepts_body(Some(write.body()), own.body())) {
                    self.rows[owner] = Replica::Intact(write);
                }
            }
            findings.witness(SUPPLIES, true);
            return Some("supply the body");
        }
        if verdict != Verdict::Remove {
            return findings.violated.map(|_| "keep the row");
        }
        let has_body = |row: &Replica| matches!(row, Replica::Intact(write) if write.body() == own.body());
        findings.require(KEEPS_BODY, self.rows.iter().any(has_body) || !self.names_own_body());
        findings.require(KEEPS_ROW, self.rows.iter().any(|row| row.value() >= Some(own)));
        self.is_removed = true;
        Some("remove the row")
    }

    fn corrupt(&mut self, choice: usize) -> Option<&'static str> {
        let Some(row) = self.rows.get_mut(choice / 2) else {
            let is_lost = self.rows.iter().all(|row| row.value().is_none());
            self.rows = is_lost.then_some([Replica::Placeholder; OWNERS])?;
            return Some("store placeholders");
        };
        let write = row.value()?;
        if choice.is_multiple_of(2) {
            *row = Replica::Bodiless(write);
            return Some("corrupt a body");
        }
        *row = Replica::Corrupt;
        Some("corrupt a head")
    }

    fn inquire(&self, findings: &mut Findings) -> Option<&'static str> {
        (self.rows == [Replica::Placeholder; OWNERS]).then_some(())?;
        let body = Body::Inline(Inline { digest: BlockName::default(), bytes: None });
        let accepted =
            Some(Accepted::anonymous(Stamp::new(9, 0), Content::Value(Row::Object(Object { body, ..object(0) }))));
        let address = Address::object(BucketId::default(), 1, b"key");
        let mut inquiry = Inquiry::<Row, MutantRules>::new(replica_sets(OWNERS), address, object(1).version, 0);
        let Step::Ask(request) = inquiry.start(Stamp::ZERO) else {
            unreachable!("an inquiry starts with a read");
        };
        let is_dead = (0..OWNERS as u64).any(|owner| {
            let accepted = accepted.clone();
            let step = inquiry.on_reply(request.round, NodeId(owner), Reply::Row { accepted });
            matches!(step, Step::Done(Finding::Dead(_)))
        });
        findings.require(KEEPS_VERSION, !is_dead);
        is_dead.then_some("collect the blocks")
    }

    fn release_block(&mut self, replying: usize, findings: &mut Findings) -> Option<&'static str> {
        let is_verified = subset(replying).any(|owner| self.blocks[owner]);
        let found = if is_verified { Pieces::COPY } else { Pieces::NONE };
        self.is_removed = may_release::<MutantRules>(Pieces::COPY, found).then_some(true)?;
        findings.require(KEEPS_BLOCK, self.blocks.contains(&true));
        Some("remove the block")
    }
}

impl System for Owners {
    const INVARIANTS: &[&str] = &[KEEPS_BODY, KEEPS_ROW, KEEPS_BLOCK, KEEPS_VERSION, REMOVES];
    const WITNESSES: &[&str] = &[SUPPLIES];

    fn new(initial: &str, _: usize) -> Self {
        let third = if initial == "hl" { Write::Earlier } else { Write::Own };
        Owners { rows: [Write::Own, Write::Own, third].map(Replica::Intact), blocks: [true; OWNERS], is_removed: false }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'W' => ("writer", 2 * OWNERS),
            'C' => ("disk", 2 * OWNERS + 1),
            'G' => ("collector", 1),
            'B' => ("block", OWNERS + SUBSETS),
            _ => ("former owner", SUBSETS),
        }
    }

    fn step(&mut self, letter: char, action: Action, findings: &mut Findings) -> Option<&'static str> {
        if self.is_removed {
            return None;
        }
        match letter {
            'W' => {
                let write = [Write::Tagged, Write::Overwritten][action.choice % 2];
                let row = self.rows.get_mut(action.choice / 2)?;
                *row = (row.value() < Some(write)).then_some(Replica::Intact(write))?;
                Some("write a later value to an owner")
            }
            'C' => self.corrupt(action.choice),
            'G' => self.inquire(findings),
            'B' => match action.choice.checked_sub(OWNERS) {
                Some(replying) => self.release_block(replying, findings),
                None => {
                    self.blocks[action.choice] = false;
                    Some("destroy a block")
                }
            },
            _ => self.hand_over(action.choice, findings),
        }
    }

    fn facts(&self) -> Vec<String> {
        let fact = |owner: usize| format!("owner {owner}: {:?}, block {}", self.rows[owner], self.blocks[owner]);
        (0..OWNERS).map(fact).collect()
    }
}
