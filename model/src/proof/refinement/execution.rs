//! An execution of the abstract system, with one method for each step that takes its parameters from a round's replies.
//!
//! These methods only choose parameters. Whether a step is legal is decided by the guards in the `.sys` file.
//!
//! The methods are named after the actions of `verification/proof/trellis.sys`, which
//! `docs/development/verification/proof.md` explains. A *round* is one broadcast of a coordinator, under one view.

use std::fmt;
use std::rc::Rc;

use trellis_spec::layout::View;
use trellis_spec::register::Accepted;
use trellis_spec::stamp::Stamp;

use super::instance::{Instance, Nodes, Purpose, Reply, Round, encode, show};
use crate::operations::value::RowValue;
use crate::proof::logic::{Rejection, Run, Sort, Structure, System, Variable};
use crate::worlds::rows::World;

/// A transition of the code that the abstract system does not allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The violated rule: `ACTION.GUARD` for a guard, and a description otherwise.
    pub rule: String,
    /// The abstract step or the state in which it is violated.
    pub detail: String,
}

/// The result of taking abstract steps.
pub(super) type Checked<T = ()> = Result<T, Violation>;

/// A run of the abstract system, and the structure on which it is evaluated.
#[derive(Clone)]
pub(super) struct Execution<'a> {
    pub(super) run: Run<'a>,
    pub(super) instance: Instance,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.rule, self.detail)
    }
}

impl<'a> Execution<'a> {
    pub(super) fn new(system: &'a System, world: &World) -> Self {
        Execution { run: Run::new(system), instance: Instance::new(world) }
    }

    /// Takes the step `action`, with the parameters that the code determines.
    pub(super) fn step(&mut self, action: &str, parameters: &[(&str, u64)]) -> Checked {
        let variable = |name| Variable::parse(name).expect("parameters have valid names");
        let bindings: Vec<_> = parameters.iter().map(|(name, value)| (variable(name), *value)).collect();
        for (_, stamp) in bindings.iter().filter(|(variable, _)| variable.sort() == Sort::Stamp) {
            self.instance.add_stamp(*stamp);
        }
        self.run.step(&self.instance, action, &bindings).map_err(|rejection| {
            let describe =
                |(variable, value): &(Variable, u64)| format!("{variable} = {}", show(variable.sort(), *value));
            Violation {
                rule: match rejection {
                    Rejection::Guard(guard) => format!("{action}.{guard}"),
                    Rejection::Let => format!("a `let` of {action}"),
                    Rejection::Unknown => "the list of actions and their parameters".to_owned(),
                },
                detail: format!("{action}({})", bindings.iter().map(describe).collect::<Vec<_>>().join(", ")),
            }
        })
    }

    pub(super) fn round(&self, round: usize) -> &Round {
        &self.instance.rounds[round]
    }

    /// The latest round that satisfies `test`.
    pub(super) fn find(&self, test: impl Fn(&Round) -> bool) -> Option<usize> {
        self.instance.rounds.iter().rposition(|round| test(round))
    }

    pub(super) fn start(&mut self, purpose: Purpose, view: View, ballot: Stamp) -> Checked<usize> {
        let round = self.instance.rounds.len();
        self.instance.add_stamp(encode(ballot));
        self.instance.rounds.push(Rc::new(Round {
            purpose,
            view,
            ballot,
            replies: Vec::new(),
            sources: None,
            is_confirmed: false,
        }));
        self.step("start", &[("r", round as u64)])?;
        Ok(round)
    }

    /// Takes the abstract step `take`, in which a node stores a value.
    pub(super) fn take(&mut self, node: u64, value: &Accepted<RowValue>) -> Checked {
        let stamp = encode(value.ballot);
        if !self.instance.add_value(value) {
            return Err(Violation {
                rule: "one value per stamp".to_owned(),
                detail: format!("take(n = {}, s = {})", show(Sort::Node, node), show(Sort::Stamp, stamp)),
            });
        }
        self.step("take", &[("n", node), ("s", stamp)])
    }

    /// Takes the abstract step `answer`, in which a node replies to a round.
    pub(super) fn answer(&mut self, round: usize, reply: Reply) -> Checked {
        let View { lo, hi } = self.round(round).view;
        let is_replica = |layout: &u64| self.instance.replicas(*layout) >> reply.node & 1 == 1;
        let parameters = [
            ("r", round as u64),
            ("n", reply.node),
            ("l", (lo.0..=hi.0).find(is_replica).unwrap_or(lo.0)),
            ("s", encode(reply.stamp)),
            ("b", encode(reply.promised)),
            ("t", encode(reply.watermark)),
        ];
        self.instance.round_mut(round).replies.push(reply);
        self.step("answer", &parameters)
    }

    /// Confirms a stamp with the nodes that reported it. If those are too few, all replies are passed instead, so that
    /// the violated guard distinguishes missing replies from replies that disagree.
    pub(super) fn confirm(&mut self, round: usize, stamp: Stamp) -> Checked {
        let record = self.round(round);
        let mut nodes = record.senders(|reply| reply.stamp == stamp);
        if !self.instance.is_quorum(nodes, record.view.lo.0..=record.view.hi.0) {
            nodes = record.senders(|_| true);
        }
        self.instance.round_mut(round).is_confirmed = true;
        self.step("confirm", &[("r", round as u64), ("q", nodes), ("s", encode(stamp))])
    }

    /// Takes the abstract step `judge`, with `stamp` as the newest stamp in the replies of `nodes`. Does nothing if the
    /// round has already taken that step.
    pub(super) fn judge(&mut self, round: usize, nodes: Nodes, stamp: Stamp) -> Checked {
        let record = self.round(round);
        if record.sources.is_some() {
            return Ok(());
        }
        let witness = record.received().filter(|reply| nodes >> reply.node & 1 == 1);
        let witness = witness.max_by_key(|reply| reply.stamp == stamp);
        let witness = witness.map_or(0, |reply| reply.node);
        self.instance.round_mut(round).sources = Some(nodes);
        let round = round as u64;
        let stamp = encode(stamp);
        self.step("judge", &[("r", round), ("q", nodes), ("s", stamp), ("m", witness)])
    }

    /// Proposes a value. The abstract step needs the stamp on which the proposal is based. That is the stamp of the
    /// newest reply whose value is proposed again, or whose ballot is `value.base`.
    pub(super) fn propose(&mut self, round: usize, value: &Accepted<RowValue>) -> Checked {
        let record = self.round(round);
        if record.ballot != value.ballot {
            return Err(Violation {
                rule: "a prepare before each proposal".to_owned(),
                detail: format!("propose(r = {round}), which prepared another ballot"),
            });
        }
        let is_base = |replied: &Accepted<RowValue>| {
            value.base == Some(replied.ballot) || (replied.op, &replied.content) == (value.op, &value.content)
        };
        let base = record.newest(|reply| reply.value.as_ref().is_some_and(is_base));
        self.judge(round, record.senders(|_| true), base)?;
        self.step("propose", &[("r", round as u64)])
    }

    /// The sync `op` at `node`, which holds `stored`, finishes under `view`.
    ///
    /// It may rely on a page of rows, on a comparison of digests, or on the prepare that settled the row. The latest
    /// round that justifies the step is used. If there is none, the latest round shows which guard is violated.
    pub(super) fn sync(&mut self, op: usize, node: u64, view: View, stored: Stamp) -> Checked {
        let is_candidate = |round: &Round| {
            let is_prepare = round.purpose == Purpose::Request(op) && round.sources.is_some();
            round.view.hi == view.hi && (round.purpose == Purpose::Pull(op) || is_prepare)
        };
        let mut first_violation = None;
        for round in (0..self.instance.rounds.len()).rev() {
            if !is_candidate(self.round(round)) {
                continue;
            }
            let covered = self.round(round).senders(|reply| reply.promised <= stored);
            for nodes in [self.round(round).senders(|_| true), covered] {
                let mut attempt = self.clone();
                match attempt.sync_on(round, nodes, node, stored) {
                    Ok(()) => {
                        *self = attempt;
                        return Ok(());
                    }
                    Err(violation) => _ = first_violation.get_or_insert(violation),
                }
            }
        }
        match first_violation {
            Some(violation) => Err(violation),
            None => {
                let round = self.start(Purpose::Pull(op), view, Stamp::ZERO)?;
                self.sync_on(round, 0, node, stored)
            }
        }
    }

    fn sync_on(&mut self, round: usize, nodes: Nodes, node: u64, stored: Stamp) -> Checked {
        let nodes = self.round(round).sources.unwrap_or(nodes);
        let newest = self.round(round).newest(|reply| nodes >> reply.node & 1 == 1);
        self.judge(round, nodes, newest)?;
        let stamp = encode(stored.max(newest));
        self.step("sync", &[("r", round as u64), ("n", node), ("s", stamp)])
    }

    /// A node reports, under its view, the stamp that it holds, so that a tombstone can be purged. Reports of the same
    /// stamp under the same view form one round.
    pub(super) fn report(&mut self, view: View, reply: Reply) -> Checked {
        let purpose = Purpose::Reports(reply.stamp);
        let round = match self.find(|round| round.purpose == purpose && round.view == view) {
            Some(round) => round,
            None => self.start(purpose, view, Stamp::ZERO)?,
        };
        if self.round(round).replies.iter().any(|earlier| earlier.node == reply.node) {
            return Ok(());
        }
        self.answer(round, reply)
    }

    /// A node with this view purges a tombstone. To justify the step, a round with all the required reports is
    /// preferred, and then a round under the node's own view.
    pub(super) fn purge(&mut self, node: u64, view: View, tombstone: Stamp) -> Checked {
        let purpose = Purpose::Reports(tombstone);
        let rank = |round: &usize| {
            let record = self.round(*round);
            let mut layouts = record.view.lo.0..=record.view.hi.0;
            let is_complete = layouts.all(|layout| self.instance.replicas(layout) & !record.senders(|_| true) == 0);
            (is_complete, record.view == view)
        };
        let rounds = (0..self.instance.rounds.len()).filter(|round| self.round(*round).purpose == purpose);
        let round = match rounds.max_by_key(rank) {
            Some(round) => round,
            None => self.start(purpose, view, Stamp::ZERO)?,
        };
        if !self.round(round).is_confirmed {
            self.confirm(round, tombstone)?;
        }
        self.step("purge", &[("p", round as u64), ("n", node)])
    }

    /// Checks that the relation `name` holds for a node and exactly the elements that satisfy `expected`.
    pub(super) fn compare(&self, name: &str, node: u64, sort: Sort, expected: impl Fn(u64) -> bool) -> Checked {
        let mut elements = (0..self.instance.size(sort)).map(|index| self.instance.element(sort, index));
        let differs =
            |element: &u64| self.run.value(&self.instance, name, &[node, *element]) != Some(expected(*element).into());
        match elements.find(differs) {
            None => Ok(()),
            Some(element) => Err(Violation {
                rule: "agreement with the node's state".to_owned(),
                detail: format!("{name}({}, {})", show(Sort::Node, node), show(sort, element)),
            }),
        }
    }
}
