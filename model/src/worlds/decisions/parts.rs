//! Uploads of one part number ([`trellis_spec::upload::precedence`]). Each `P` lists the earlier parts, and then stores its
//! own.

use trellis_spec::register::OpId;
use trellis_spec::upload::{next_sequence, precedence};

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const LATER_PART_WINS: &str = "a part replaces those that were acknowledged before it started";
const REPLACED: &str = "a part is replaced";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Parts(Vec<Option<Part>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Part {
    sequence: u32,
    /// The parts that were stored when this one started.
    earlier: Vec<usize>,
    is_stored: bool,
}

impl Parts {
    fn stored(&self) -> impl Iterator<Item = (usize, &Part)> {
        let parts = self.0.iter().enumerate();
        parts.filter_map(|(actor, part)| Some((actor, part.as_ref().filter(|part| part.is_stored)?)))
    }

    fn newest(&self) -> Option<usize> {
        let order = |&(actor, part): &(usize, &Part)| precedence::<MutantRules>(part.sequence, OpId([actor as u8; 16]));
        self.stored().max_by_key(order).map(|(actor, _)| actor)
    }
}

impl System for Parts {
    const INVARIANTS: &[&str] = &[LATER_PART_WINS];
    const WITNESSES: &[&str] = &[REPLACED];

    fn new(_: &str, actors: usize) -> Self {
        Parts(vec![None; actors])
    }

    fn role(_: char) -> (&'static str, usize) {
        ("part", 1)
    }

    fn step(&mut self, _: char, Action { actor, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        let Some(part) = &mut self.0[actor] else {
            self.0[actor] = Some(Part {
                sequence: next_sequence(self.stored().map(|(_, part)| part.sequence)),
                earlier: self.stored().map(|(actor, _)| actor).collect(),
                is_stored: false,
            });
            return Some("list the earlier parts");
        };
        if std::mem::replace(&mut part.is_stored, true) {
            return None;
        }
        findings.witness(REPLACED, !part.earlier.is_empty());
        let newest = self.newest()?;
        findings.require(LATER_PART_WINS, self.stored().all(|(_, part)| !part.earlier.contains(&newest)));
        Some("store the part")
    }

    fn facts(&self) -> Vec<String> {
        Vec::from_iter(self.newest().map(|actor| format!("part {actor} takes precedence")))
    }
}
