//! Purges tombstones when a step of the [scenario](super) requires it.
//!
//! The harness replaces the tombstone collector, which would query all replicas at once and then order all of them to
//! purge. Each node applies its usual safety checks.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_model::operations::value::Key;
use trellis_spec::flaw::Sound;
use trellis_spec::layout::{Knowledge, LayoutMark, Partition, View};
use trellis_spec::peer::{Call, CallReply, Envelope};
use trellis_spec::row::RowKey;
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Reports;

use crate::simulation::World;
use crate::simulation::interceptor::node_name;
use crate::simulation::interceptor::subject::Rows;

/// How far a node's clock is set ahead, so that a tombstone is old enough to purge.
pub(super) const CLOCK_ADVANCE: Duration = Duration::from_secs(3 * 24 * 3600);

/// Drives the steps of a purge.
pub(super) struct Purger {
    world: World,
    partition: Partition,
    rows: BTreeMap<Key, RowKey>,
    /// The replicas' reports for each row and view.
    reports: BTreeMap<(View, Key), Reports>,
}

impl Purger {
    /// Creates a purger for these rows.
    pub(crate) fn of(world: &World, rows: &Rows) -> Self {
        Purger {
            world: world.clone(),
            partition: rows.partition,
            rows: rows.by_key.iter().map(|(key, row)| (*row, key.clone())).collect(),
            reports: BTreeMap::new(),
        }
    }

    /// Collects a node's report of the ballot that it holds for a row.
    pub(crate) async fn report(&mut self, node_index: usize, row: Key) -> Result<(), String> {
        let ballot = self.reported_ballot(node_index, row).await?;
        let knowledge = self.knowledge(node_index)?;
        let node = self.world.cluster.id(node_index);
        let view = knowledge.view(self.partition);
        let empty_reports = || Reports::new(knowledge.replica_sets::<Sound>(self.partition, view));
        self.reports.entry((view, row)).or_insert_with(empty_reports).insert(node, ballot);
        Ok(())
    }

    /// Makes a node purge a row's tombstone, if all replicas have reported under the node's view that they hold it.
    pub(crate) async fn purge(&mut self, node: usize, row: Key) -> Result<(), String> {
        let tombstone = self.reported_ballot(node, row).await?;
        let view = self.knowledge(node)?.view(self.partition);
        let reports = self.reports.get(&(view, row));
        if !reports.is_some_and(|reports| reports.allow::<Sound>(tombstone)) {
            return Err(format!("not all replicas hold the tombstone that {} must purge", node_name(node)));
        }
        let request = Call::Forget(vec![(self.key(row)?, tombstone)]);
        let advance_us = i64::try_from(CLOCK_ADVANCE.as_micros()).unwrap_or(i64::MAX);
        self.world.cluster.set_clock(node, advance_us, 0);
        let reply = self.send(node, request).await;
        self.world.cluster.set_clock(node, 0, 0);
        if reply? == CallReply::Forgotten(1) { Ok(()) } else { Err(format!("{} keeps row {}", node_name(node), row.0)) }
    }

    /// The ballot that a node reports for a row.
    async fn reported_ballot(&self, node: usize, row: Key) -> Result<Stamp, String> {
        let reply = self.send(node, Call::Report(vec![self.key(row)?])).await?;
        let CallReply::Reported(ballots) = reply else {
            return Err(format!("{} does not report on row {}", node_name(node), row.0));
        };
        ballots.first().copied().ok_or_else(|| "the report is empty".to_owned())
    }

    async fn send(&self, node: usize, call: Call) -> Result<CallReply, String> {
        let knowledge = self.knowledge(node)?;
        let newest = knowledge.newest().map(|newest| LayoutMark::of(&newest.hash()));
        let envelope = Envelope {
            partition: self.partition,
            view: knowledge.view(self.partition),
            newest: newest.unwrap_or_default(),
            call,
        };
        let reply = self.world.cluster.call_replica(node, &envelope).await;
        reply.ok_or_else(|| format!("{} is down", node_name(node)))
    }

    fn knowledge(&self, node: usize) -> Result<Knowledge, String> {
        let layouts = self.world.cluster.layouts(node);
        layouts.map(|layouts| layouts.knowledge()).ok_or_else(|| format!("{} is down", node_name(node)))
    }

    fn key(&self, row: Key) -> Result<RowKey, String> {
        let key = self.rows.get(&row).cloned();
        key.ok_or_else(|| format!("there is no row {}", row.0))
    }
}
