//! The purge of one tombstone, under the fence and the view of the replica that started it.
//!
//! Every replica first reports the tombstone's ballot, and then purges it.

use trellis_spec::shard::{Fence, Header};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Reports;

use super::actor::{Event, StepContext};
use super::replica::{Call, Reply, Row};
use crate::worlds::rules::MutantRules;

/// A purge in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Purge {
    shard: usize,
    row: Row,
    ballot: Stamp,
    fence: Option<Fence>,
    /// `None` once the reports allow the purge.
    reports: Option<Reports>,
}

impl Purge {
    pub(super) fn new(context: &mut StepContext<'_>, replica: usize, row: usize) -> Self {
        let local = &context.state.replicas[replica];
        let (row, cell) = local.rows().nth(row).expect("the replica has the row");
        context.endpoint.views[local.shard] = local.view;
        Purge {
            shard: local.shard,
            row,
            ballot: cell.ballot(),
            fence: local.fence.clone(),
            reports: Some(Reports::new(context.sets(local.shard).clone())),
        }
    }

    /// Handles an event, and returns whether the purge has stopped.
    pub(super) fn on(&mut self, context: &mut StepContext<'_>, event: Event) -> bool {
        match (&mut self.reports, event) {
            (_, Event::Start) => self.send(context, Call::Report(self.row)),
            (Some(reports), Event::Reply(from, Reply::Stamp(reported))) if reported == self.ballot => {
                reports.insert(from, reported);
                if reports.allow::<MutantRules>(self.ballot) {
                    self.reports = None;
                    self.send(context, Call::Purge(self.row, self.ballot));
                }
            }
            (None, Event::Reply(..)) | (_, Event::Timeout) => {}
            _ => return true,
        }
        context.endpoint.pending.is_empty()
    }

    fn send(&self, context: &mut StepContext<'_>, call: Call) {
        let nodes = context.sets(self.shard).members();
        context.send(self.shard, &nodes, self.fence.clone().map(Header::from), call);
    }
}
