//! A replica without free space, which imports only the deletions of a source's K2V items
//! ([`SourcePage::without_new_content`]). There are two items, and the prefix of a script is `f`.
//!
//! | Letter | Actor |
//! |---|---|
//! | `W`, `D` | Writes or deletes either item, replacing what the source has. The full replica can miss the write. |
//! | `I` | Imports a page, from which the source can omit the identical items. |

use std::collections::BTreeMap;

use trellis_spec::causal::sync::{SourcePage, SyncStep};
use trellis_spec::causal::{Batch, Dot, ItemRows, Replica, Token, Value};
use trellis_spec::quorum::NodeId;
use trellis_spec::stamp::Incarnation;

use super::key::replica_sets;
use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const KEEPS_VALUES: &str = "a full replica has every current value that its vector lists";
const KEEPS_ITEMS: &str = "a full replica removes a value only together with storing its replacement";
const NEEDS_NO_SPACE: &str = "a full replica imports no content";
const DELETES: &str = "a full replica imports a deletion";

const ITEMS: usize = 2;
const SOURCE: NodeId = NodeId(0);

type Content = [u8; 1];

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    replica: Replica<usize>,
    items: [ItemRows<Content>; ITEMS],
}

impl Node {
    fn commit(&mut self, batch: Batch<usize, Content>) {
        self.replica.commit::<_, MutantRules>(&batch);
        for (key, change) in batch.items {
            self.items[key].commit(change);
        }
    }

    fn store(&mut self, key: usize, value: Value<Content>) {
        self.commit(self.replica.adopt::<_, MutantRules>(&key, &self.items[key], &[value]));
    }

    fn live_dots(&self) -> Vec<Dot> {
        let values = self.items.iter().flat_map(ItemRows::to_values);
        values.filter(Value::is_live).map(|value| value.dot).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Pair {
    source: Node,
    full: Node,
}

impl Pair {
    fn write(&mut self, content: Option<Content>, Action { actor, choice }: Action) -> Option<()> {
        let key = choice % ITEMS;
        let dot = Dot { by: Incarnation(actor as u64), number: 1 };
        (!self.source.replica.vector().contains(dot)).then_some(())?;
        let mut value = Value::new(dot, &Token::default(), content, 0);
        value.entry.replaces = self.source.items[key].item.entries.keys().copied().collect();
        if choice >= ITEMS {
            self.full.store(key, value.clone());
        }
        self.source.store(key, value);
        Some(())
    }

    fn import(&mut self, omits_identical: bool, findings: &mut Findings) {
        let before = self.full.clone();
        let is_omitted = |key: &usize| omits_identical && self.source.items[*key] == before.items[*key];
        let sent_keys = (0..ITEMS).filter(|key| !is_omitted(key));
        let summary = self.source.replica.summary();
        let page = SourcePage {
            rows: (sent_keys.map(|key| (key, self.source.items[key].export::<MutantRules>()))).collect(),
            ..summary.page_without_differences()
        };
        let mut local_rows: BTreeMap<_, _> = before.items.iter().cloned().enumerate().collect();
        local_rows.retain(|_, rows| !rows.item.is_empty());
        let part = page.without_new_content::<MutantRules>(&mut local_rows, is_omitted);
        // The sync is abandoned afterwards, so it can run on a copy.
        let mut replica = before.replica.clone();
        let sync = replica.start_sync(replica_sets(1));
        let SyncStep::Send(request, _) = replica.on_summary(sync, SOURCE, summary) else {
            unreachable!("a summary is followed by a page");
        };
        let (_, batch) = replica.on_page::<_, MutantRules>(request, SOURCE, &part, &local_rows);
        self.full.commit(batch);

        let live_before = before.live_dots();
        let live_after = self.full.live_dots();
        findings.require(NEEDS_NO_SPACE, live_after.iter().all(|dot| live_before.contains(dot)));
        findings.witness(DELETES, live_after.len() < live_before.len());
        for (key, rows) in self.full.items.iter().enumerate() {
            let entries = &rows.item.entries;
            let is_kept = |dot: &Dot| entries.contains_key(dot) || !self.full.replica.vector().contains(*dot);
            findings.require(KEEPS_VALUES, self.source.items[key].item.entries.keys().all(is_kept));
            findings.require(KEEPS_ITEMS, !entries.is_empty() || before.items[key].item.entries.is_empty());
        }
    }
}

impl System for Pair {
    const INVARIANTS: &[&str] = &[KEEPS_VALUES, KEEPS_ITEMS, NEEDS_NO_SPACE];
    const WITNESSES: &[&str] = &[DELETES];

    fn new(_: &str, _: usize) -> Self {
        Pair::default()
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'I' => ("full replica", 2),
            _ => ("writer", 2 * ITEMS),
        }
    }

    fn step(&mut self, letter: char, action: Action, findings: &mut Findings) -> Option<&'static str> {
        match letter {
            'W' => self.write(Some([0]), action).map(|()| "write an item"),
            'D' => self.write(None, action).map(|()| "delete an item"),
            _ => {
                self.import(action.choice == 1, findings);
                Some("import the deletions")
            }
        }
    }

    fn facts(&self) -> Vec<String> {
        let describe = |(name, node): (&str, &Node)| {
            let [first, second] = node.items.each_ref().map(|rows| rows.item.entries.len());
            format!("the items of the {name} have {first} and {second} entries")
        };
        [("source", &self.source), ("full replica", &self.full)].map(describe).into()
    }
}
