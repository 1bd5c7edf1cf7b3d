//! A new owner's sync of one K2V value whose copies can be corrupt ([`trellis_spec::causal::rescue`]).
//!
//! | Letter | Actor |
//! |---|---|
//! | `W` | Delivers the write to one of the three sources. |
//! | `C` | Corrupts the copy of one source. |
//! | `S` | Syncs an empty owner from two sources. The third can be offline, and can have left the cluster. |
//! | `R` | Checks how a source would rebuild its item row, if every corrupt copy had lost that row too. |

use std::collections::BTreeMap;

use trellis_spec::causal::rescue::{LostValues, Rescue, rebuilt_values};
use trellis_spec::causal::sync::SyncStep;
use trellis_spec::causal::{Batch, Dot, ItemRows, Replica, Token, Value, ValueRow};
use trellis_spec::quorum::NodeId;
use trellis_spec::stamp::Incarnation;

use super::key::replica_sets;
use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const KEEPS_CONTENT: &str = "a synced owner has the content of an acknowledged value if a remaining node has it";
const KEEPS_ENTRY: &str = "a synced owner has the entry of an acknowledged value";
const FINISHES: &str = "a sync waits only for a remaining node that is offline";
const REBUILDS: &str = "a rebuilt item keeps its value, with the content if any replica has it";
const LOSES_CONTENT: &str = "a sync finishes without the content";

const SOURCES: usize = 3;
const DOT: Dot = Dot { by: Incarnation(1), number: 1 };

type Content = [u8; 1];

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    replica: Replica<()>,
    rows: ItemRows<Content>,
}

impl Node {
    fn commit(&mut self, batch: Batch<(), Content>) {
        self.replica.commit::<_, MutantRules>(&batch);
        batch.items.into_iter().for_each(|((), change)| self.rows.commit(change));
    }

    fn adopt(&mut self, values: &[Value<Content>]) {
        self.commit(self.replica.adopt::<_, MutantRules>(&(), &self.rows, values));
    }

    fn has_entry(&self) -> bool {
        self.rows.item.entries.contains_key(&DOT)
    }

    fn has_content(&self) -> bool {
        self.rows.to_values().iter().any(Value::is_complete)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Sources([Node; SOURCES]);

impl Sources {
    fn except(&self, excluded: Option<NodeId>) -> impl Iterator<Item = (NodeId, &Node)> {
        let nodes = (0..SOURCES as u64).map(NodeId).zip(&self.0);
        nodes.filter(move |(id, _)| Some(*id) != excluded)
    }

    /// An owner that has imported two sources, and the values that it still lacks.
    fn import(&self, third: NodeId) -> (Node, LostValues) {
        let mut owner = Node::default();
        let mut lost = LostValues::new();
        let sync = owner.replica.start_sync(replica_sets(SOURCES));
        for (id, source) in self.except(Some(third)) {
            let summary = source.replica.summary();
            let row = source.rows.export::<MutantRules>();
            lost.extend(row.lost().iter().map(|dot| (*dot, id)));
            let mut page = summary.page_without_differences();
            page.rows.insert((), row);
            let SyncStep::Send(request, _) = owner.replica.on_summary(sync, id, summary) else {
                unreachable!("a summary is followed by a page");
            };
            let own_rows = BTreeMap::from([((), owner.rows.clone())]);
            let (_, batch) = owner.replica.on_page::<_, MutantRules>(request, id, &page, &own_rows);
            owner.commit(batch);
        }
        lost.retain(|dot, _| !owner.replica.vector().contains(*dot));
        (owner, lost)
    }

    fn rebuild(&self, choice: usize, findings: &mut Findings) -> Option<&'static str> {
        let me = NodeId((choice / SOURCES) as u64);
        let offline = NodeId((choice % SOURCES) as u64);
        (self.0.get(choice / SOURCES)).filter(|node| node.has_entry() && !node.has_content())?;
        let intact = |node: &Node| Vec::from_iter(node.rows.to_values().into_iter().filter(Value::is_complete));
        let others = self.except(Some(me)).filter(|(id, _)| *id != offline);
        let replies = others.map(|(id, node)| (id, intact(node))).collect();
        let values = rebuilt_values::<Content, MutantRules>(me, [DOT], replica_sets(SOURCES).members(), replies)?;
        let is_intact = self.0.iter().any(Node::has_content);
        findings.require(REBUILDS, values.iter().map(Value::is_complete).eq([is_intact]));
        findings.violated.map(|_| "rebuild the item")
    }

    fn sync(&self, choice: usize, findings: &mut Findings) -> &'static str {
        let third = NodeId(choice as u64 / 4);
        let offline = (choice & 1 != 0).then_some(third);
        let removed = (choice & 2 != 0).then_some(third);
        let (mut owner, lost) = self.import(third);
        let online = || self.except(offline);
        let rescue = Rescue {
            sources: replica_sets(SOURCES),
            vectors: online().map(|(id, node)| (id, node.replica.vector().clone())).collect(),
            remaining: self.except(removed).map(|(id, _)| id).collect(),
        };
        let replies = online().map(|(id, node)| (id, node.rows.to_values())).collect();
        let Ok(values) = rescue.decide::<Content, MutantRules>(&lost, &replies) else {
            findings.require(FINISHES, offline.is_some() && removed.is_none());
            return "wait for the third source";
        };
        owner.adopt(&values);
        if self.0.iter().filter(|node| node.has_entry()).count() > SOURCES / 2 {
            let is_intact = self.except(removed).any(|(_, node)| node.has_content());
            findings.require(KEEPS_ENTRY, owner.has_entry());
            findings.require(KEEPS_CONTENT, owner.has_content() || !is_intact);
        }
        findings.witness(LOSES_CONTENT, owner.has_entry() && !owner.has_content());
        "finish the sync"
    }
}

impl System for Sources {
    const INVARIANTS: &[&str] = &[KEEPS_CONTENT, KEEPS_ENTRY, FINISHES, REBUILDS];
    const WITNESSES: &[&str] = &[LOSES_CONTENT];

    fn new(_: &str, _: usize) -> Self {
        Sources::default()
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'W' => ("writer", SOURCES),
            'C' => ("disk", SOURCES),
            'R' => ("scrub", SOURCES * SOURCES),
            _ => ("new owner", 4 * SOURCES),
        }
    }

    fn step(&mut self, letter: char, action: Action, findings: &mut Findings) -> Option<&'static str> {
        match letter {
            'W' => {
                let value = Value::new(DOT, &Token::default(), Some([0]), 0);
                self.0.get_mut(action.choice)?.adopt(&[value]);
                Some("write the value to a source")
            }
            'C' => {
                *self.0.get_mut(action.choice)?.rows.values.get_mut(&DOT)? = ValueRow::Corrupt;
                Some("corrupt a copy")
            }
            'R' => self.rebuild(action.choice, findings),
            _ => (action.choice < 4 * SOURCES).then(|| self.sync(action.choice, findings)),
        }
    }

    fn facts(&self) -> Vec<String> {
        let state = |node: &Node| match (node.has_entry(), node.has_content()) {
            (false, _) => "missing",
            (true, false) => "corrupt",
            (true, true) => "intact",
        };
        let sources = self.except(None);
        sources.map(|(id, node)| format!("source {}: {}", id.0, state(node))).collect()
    }
}
