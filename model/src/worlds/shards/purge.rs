//! The purge of one tombstone, under the fence and the view of the replica that started it.

use trellis_spec::shard::{Fence, Header};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Reports;

use super::actor::{Event, Turn};
use super::replica::{Call, Reply, Row};
use crate::worlds::rules::MutantRules;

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
    pub(super) fn new(turn: &mut Turn<'_>, replica: usize, row: usize) -> Self {
        let local = &turn.state.replicas[replica];
        let (row, cell) = local.rows().nth(row).expect("the replica has the row");
        turn.link.views[local.shard] = local.view;
        Purge {
            shard: local.shard,
            row,
            ballot: cell.ballot(),
            fence: local.fence.clone(),
            reports: Some(Reports::new(turn.sets(local.shard).clone())),
        }
    }

    /// Handles an event, and returns whether the purge has stopped.
    pub(super) fn on(&mut self, turn: &mut Turn<'_>, event: Event) -> bool {
        match (&mut self.reports, event) {
            (_, Event::Start) => self.send(turn, Call::Report(self.row)),
            (Some(reports), Event::Reply(from, Reply::Stamp(held))) if held == self.ballot => {
                reports.insert(from, held);
                if reports.allow::<MutantRules>(self.ballot) {
                    self.reports = None;
                    self.send(turn, Call::Forget(self.row, self.ballot));
                }
            }
            (None, Event::Reply(..)) | (_, Event::Timeout) => {}
            _ => return true,
        }
        turn.link.pending.is_empty()
    }

    fn send(&self, turn: &mut Turn<'_>, call: Call) {
        let nodes = turn.sets(self.shard).members();
        turn.send(self.shard, &nodes, self.fence.clone().map(Header::from), call);
    }
}
