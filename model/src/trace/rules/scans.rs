//! Checks the pages that replicas returned. Their rows must be in order and within the requested range, must be
//! reported as the rule specifies, and must match earlier steps ([`Rows::check_page`]).
//!
//! [`trace`](crate::trace) defines *pull*.

use trellis_spec::digest::leaves::Extent;
use trellis_spec::peer::scanned_rows;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::RowKey;
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{PageOf, PageStep};

use super::rows::Rows;
use crate::trace::machines::pages::is_in_order;
use crate::trace::{Mismatch, describe};

/// Checks a page that was read for an admitted request.
pub(crate) fn page(node: NodeId, step: &PageStep, rows: &Rows) -> Result<(), Mismatch> {
    let context = Context { node, step };
    context.check_range()?;
    context.check_reported_ballots()?;
    rows.check_page(&context)
}

/// The page being checked, which provides the context of a mismatch.
pub(crate) struct Context<'a> {
    node: NodeId,
    pub(crate) step: &'a PageStep,
}

impl Context<'_> {
    fn check_range(&self) -> Result<(), Mismatch> {
        let step = self.step;
        let keys = || step.cells.iter().map(|(key, _)| key);
        let end = match &step.of {
            PageOf::Scan { to, .. } => Some(to),
            PageOf::Pull { .. } => None,
        };
        let is_short = step.cells.len() <= usize::try_from(step.limit).unwrap_or(usize::MAX);
        if !is_short || !is_in_order(keys(), Some(&step.from), end, step.bound.as_ref()) {
            return Err(self.mismatch("rows in order, of the range that was requested, within the limit", "others"));
        }
        let stray = keys().find(|key| !self.extent().has(key));
        stray.map_or(Ok(()), |stray| Err(self.mismatch("rows of the requested leaves", &describe::key(stray))))
    }

    fn check_reported_ballots(&self) -> Result<(), Mismatch> {
        let PageOf::Scan { told: reported, .. } = &self.step.of else {
            return Ok(());
        };
        let expected = scanned_rows(self.step.cells.iter().cloned());
        let ballots: Vec<Stamp> = expected.iter().map(|(_, value)| value.ballot).collect();
        if ballots == *reported {
            return Ok(());
        }
        let label = |ballots: &[Stamp]| {
            let ballots: Vec<String> = ballots.iter().map(|ballot| describe::stamp(*ballot)).collect();
            format!("rows under [{}] reported", ballots.join(", "))
        };
        Err(self.mismatch(&label(&ballots), &label(reported)))
    }

    /// Returns which rows of the range were requested.
    pub(crate) fn extent(&self) -> Extent {
        match &self.step.of {
            PageOf::Scan { .. } => Extent::Everything,
            PageOf::Pull { extent, .. } => *extent,
        }
    }

    /// Returns the exclusive end of the page, or `None` if it extends to the end of the partition.
    pub(crate) fn end(&self) -> Option<&RowKey> {
        match &self.step.of {
            PageOf::Scan { to, .. } => Some(self.step.bound.as_ref().unwrap_or(to)),
            PageOf::Pull { .. } => self.step.bound.as_ref(),
        }
    }

    pub(crate) fn mismatch(&self, expected: &str, recorded: &str) -> Mismatch {
        let step = self.step;
        let (request, context) = match &step.of {
            PageOf::Scan { gate, .. } => {
                let ballot = describe::stamp(gate.ballot);
                ("a scan", format!("gate {:?} under {ballot}", gate.gate))
            }
            PageOf::Pull { watermark, .. } => ("a pull", format!("purge watermark {}", describe::stamp(*watermark))),
        };
        let from = describe::key(&step.from);
        let partition = step.partition.0;
        let node = describe::node(self.node);
        let rows = step.cells.len();
        let bound = step.bound.as_ref().map_or("the end".to_owned(), |bound| describe::key(bound));
        Mismatch {
            machine: format!("the page of {node} in partition {partition} for {request} from {from}"),
            input: format!("at most {} rows; found {rows} up to {bound}, {context}", step.limit),
            expected: expected.to_owned(),
            recorded: recorded.to_owned(),
        }
    }
}
