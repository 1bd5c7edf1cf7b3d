//! Checks the protocols' assumption that no two nodes issue the same stamp.

use std::collections::BTreeMap;

use trellis_spec::quorum::NodeId;
use trellis_spec::register::WriteMode;
use trellis_spec::stamp::Incarnation;
use trellis_spec::trace::{AttemptKind, AttemptRun, Event, Input};

use crate::trace::{Mismatch, describe};

/// The node that uses each issuer ID.
#[derive(Default)]
pub(crate) struct Issuers(BTreeMap<Incarnation, NodeId>);

impl Issuers {
    /// Checks the first stamp of a write.
    pub(crate) fn check(&mut self, node: NodeId, run: &AttemptRun) -> Result<(), Mismatch> {
        let Some(Event::Stepped(Input::Start(stamp), _)) = run.events.first() else {
            return Ok(());
        };
        // A write under a given stamp can have it from another node: that of a gate is the ballot of its bucket's row,
        // and that of a completion is recorded in its upload's row.
        let has_own_stamp = match run.kind {
            AttemptKind::Write { mode, .. } => mode == WriteMode::Available,
            AttemptKind::Once { until, .. } => until != stamp.time,
            AttemptKind::Conditional { .. } => true,
            AttemptKind::Read { .. } | AttemptKind::Settle | AttemptKind::Inquiry { .. } => false,
        };
        if !has_own_stamp {
            return Ok(());
        }
        match *self.0.entry(stamp.by).or_insert(node) {
            owner if owner == node => Ok(()),
            owner => Err(Mismatch {
                machine: format!("the stamps of {}", describe::node(node)),
                input: format!("a write under {}", describe::stamp(*stamp)),
                expected: "an issuer ID of its own".to_owned(),
                recorded: format!("that of {}", describe::node(owner)),
            }),
        }
    }
}
