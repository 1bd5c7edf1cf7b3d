//! Tombstones are forgotten when a step says so.
//!
//! The stage takes the place of tombstone GC, which would ask all replicas at once what they hold, and then order all of
//! them to forget it. Each node answers and obeys by its own guards, as it always does.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_model::operations::value::Key;
use trellis_spec::flaw::Sound;
use trellis_spec::layout::{Knowledge, LayoutMark, Partition, View};
use trellis_spec::peer::{Answer, Call, Envelope};
use trellis_spec::row::RowKey;
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Reports;

use crate::simulation::World;
use crate::simulation::stage::name;
use crate::simulation::stage::subject::Rows;

/// When nodes are ordered to forget a tombstone it is old, by their clocks.
pub(super) const MUCH_LATER: Duration = Duration::from_secs(3 * 24 * 3600);

/// See the module.
pub(super) struct Forgetting {
    world: World,
    partition: Partition,
    rows: BTreeMap<Key, RowKey>,
    /// What nodes told of a row under a view.
    reports: BTreeMap<(View, Key), Reports>,
}

impl Forgetting {
    /// Of these rows.
    pub(crate) fn of(world: &World, rows: &Rows) -> Self {
        Forgetting {
            world: world.clone(),
            partition: rows.partition,
            rows: rows.by_key.iter().map(|(key, row)| (*row, key.clone())).collect(),
            reports: BTreeMap::new(),
        }
    }

    /// A node tells what it holds of a row.
    pub(crate) async fn report(&mut self, at: usize, row: Key) -> Result<(), String> {
        let held = self.held(at, row).await?;
        let (knowledge, node) = (self.knowledge(at)?, self.world.cluster.id(at));
        let view = knowledge.view(self.partition);
        let none = || Reports::new(knowledge.replica_sets::<Sound>(self.partition, view));
        self.reports.entry((view, row)).or_insert_with(none).insert(node, held);
        Ok(())
    }

    /// A node forgets the tombstone that a row is, if all replicas told under its view that they hold it.
    pub(crate) async fn forget(&mut self, at: usize, row: Key) -> Result<(), String> {
        let tombstone = self.held(at, row).await?;
        let view = self.knowledge(at)?.view(self.partition);
        let reports = self.reports.get(&(view, row));
        if !reports.is_some_and(|reports| reports.allow::<Sound>(tombstone)) {
            return Err(format!("not everybody holds what {} is to forget", name(at)));
        }
        let order = Call::Forget(vec![(self.key(row)?, tombstone)]);
        let later_us = i64::try_from(MUCH_LATER.as_micros()).unwrap_or(i64::MAX);
        self.world.cluster.set_clock(at, later_us, 0);
        let answer = self.ask(at, order).await;
        self.world.cluster.set_clock(at, 0, 0);
        match answer? == Answer::Forgotten(1) {
            true => Ok(()),
            false => Err(format!("{} keeps row {}", name(at), row.0)),
        }
    }

    /// The ballot of what a node says that it holds.
    async fn held(&self, at: usize, row: Key) -> Result<Stamp, String> {
        let answer = self.ask(at, Call::Report(vec![self.key(row)?])).await?;
        let Answer::Reported(held) = answer else {
            return Err(format!("{} tells nothing of row {}", name(at), row.0));
        };
        held.first().copied().ok_or_else(|| "it tells of no row".to_owned())
    }

    async fn ask(&self, at: usize, call: Call) -> Result<Answer, String> {
        let knowledge = self.knowledge(at)?;
        let newest = knowledge.newest().map(|newest| LayoutMark::of(&newest.hash()));
        let envelope = Envelope {
            partition: self.partition,
            view: knowledge.view(self.partition),
            newest: newest.unwrap_or_default(),
            call,
        };
        let answer = self.world.cluster.ask_replica(at, &envelope).await;
        answer.ok_or_else(|| format!("{} is down", name(at)))
    }

    fn knowledge(&self, at: usize) -> Result<Knowledge, String> {
        let layouts = self.world.cluster.layouts(at);
        layouts
            .map(|layouts| layouts.knowledge())
            .ok_or_else(|| format!("{} is down", name(at)))
    }

    fn key(&self, row: Key) -> Result<RowKey, String> {
        let key = self.rows.get(&row).cloned();
        key.ok_or_else(|| format!("there is no row {}", row.0))
    }
}
