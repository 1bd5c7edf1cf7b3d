//! Replays epoch fencing on replicas.
//!
//! A record contains all inputs of the rule, so it can be replayed without any other record. If the node's layout state
//! at that time is known, the replay also checks that the inputs match that state.

use trellis_spec::flaw::Sound;
use trellis_spec::layout::{Admitted, LayoutMark, LayoutVersion, Partition, Refusal, View, is_open};
use trellis_spec::quorum::NodeId;
use trellis_spec::trace::{FencingInput, FencingRejection};

use super::layouts::{Layouts, Snapshot};
use crate::trace::{Mismatch, describe};

/// A request, as epoch fencing saw it.
pub(crate) struct Request<'a> {
    node: NodeId,
    partition: Partition,
    key: &'a [u8],
    input: FencingInput,
}

/// The decision of epoch fencing. An admission includes the view, and the layout in which the node became a replica of
/// the partition.
pub(crate) type Decision = Result<(View, LayoutVersion), FencingRejection>;

impl<'a> Request<'a> {
    /// Describes a request that `node` received.
    pub(crate) fn new(node: NodeId, partition: Partition, key: &'a [u8], input: FencingInput) -> Self {
        Request { node, partition, key, input }
    }

    /// Returns whether the node's layout state at the time of the request is known.
    pub(crate) fn is_known(&self, layouts: &Layouts) -> bool {
        layouts.snapshot_at(self.input.known_at).is_some()
    }

    /// Checks that the inputs match the node's layout state, if that is known. `newest` identifies the newest layout
    /// that the node used.
    pub(crate) fn check_inputs(&self, layouts: &Layouts, newest: LayoutMark) -> Result<(), Mismatch> {
        let Some(snapshot) = layouts.snapshot_at(self.input.known_at) else {
            return Ok(());
        };
        self.check_against_snapshot(snapshot)?;
        if snapshot.mark() == newest {
            Ok(())
        } else {
            Err(self.mismatch(
                &format!("according to its layouts: the newest layout {:016x}", snapshot.mark().0),
                &format!("the newest layout {:016x}", newest.0),
            ))
        }
    }

    /// Replays epoch fencing, and compares its decision with `recorded`.
    pub(crate) fn replay(&self, layouts: &Layouts, recorded: Decision) -> Result<(), Mismatch> {
        let snapshot = layouts.snapshot_at(self.input.known_at);
        if let Some(snapshot) = snapshot {
            self.check_against_snapshot(snapshot)?;
        }
        let is_contradicted = match snapshot {
            Some(snapshot) => {
                let FencingInput { footing: fencing_state, asked: request_view, newest, .. } = self.input;
                fencing_state.is_contradicted(snapshot.mark(), request_view, newest)
            }
            None => recorded == Err(FencingRejection::OtherLayouts),
        };
        let admitted = if is_contradicted {
            Err(FencingRejection::OtherLayouts)
        } else {
            self.evaluate().map_err(FencingRejection::Refused)
        };
        let expected: Decision = admitted.map(|admitted| (admitted.view(), admitted.entered()));
        if expected != recorded {
            return Err(self.mismatch(&describe_decision(&expected), &describe_decision(&recorded)));
        }
        Ok(())
    }

    fn evaluate(&self) -> Result<Admitted, Refusal> {
        let FencingInput { footing: fencing_state, asked: request_view, opened, .. } = self.input;
        let admitted = fencing_state.admit::<Sound>(self.partition, request_view)?;
        let is_open = opened.is_none_or(|opened| is_open::<Sound>(admitted.entered(), opened.synced, opened.raised));
        if is_open { Ok(admitted) } else { Err(Refusal::Entering) }
    }

    fn check_against_snapshot(&self, snapshot: &Snapshot) -> Result<(), Mismatch> {
        let fencing_state = snapshot.fencing_state(self.node, self.partition);
        if fencing_state != self.input.footing {
            return Err(self.mismatch(
                &format!("according to its layouts: {}", describe::fencing_state(fencing_state)),
                &describe::fencing_state(self.input.footing),
            ));
        }
        let synced = snapshot.synced(self.partition, self.node);
        match self.input.opened {
            Some(opened) if opened.synced != synced => Err(self.mismatch(
                &format!("as received: synced for layout {}", synced.0),
                &format!("synced for layout {}", opened.synced.0),
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn mismatch(&self, expected: &str, recorded: &str) -> Mismatch {
        let key = describe::key(self.key);
        let partition = self.partition.0;
        let node = describe::node(self.node);
        let FencingInput { footing: fencing_state, asked: request_view, newest, opened, .. } = self.input;
        let opened = opened.map_or(String::new(), |opened| {
            let synced = opened.synced.0;
            let raised = opened.raised.0;
            format!(", synced for layout {synced}, purge watermark raised for layout {raised}")
        });
        Mismatch {
            machine: format!("epoch fencing of partition {partition} at {node}, for {key}"),
            input: format!(
                "a request under {} and layout {:016x}, node state: {}{opened}",
                describe::view(request_view),
                newest.0,
                describe::fencing_state(fencing_state)
            ),
            expected: expected.to_owned(),
            recorded: recorded.to_owned(),
        }
    }
}

fn describe_decision(decision: &Decision) -> String {
    match decision {
        Ok((view, entered)) => format!("admitted under {}, entered at layout {}", describe::view(*view), entered.0),
        Err(FencingRejection::Refused(Refusal::Stale(view))) => {
            format!("rejected: the node has seen {}", describe::view(*view))
        }
        Err(FencingRejection::Refused(Refusal::NeedLayout(version))) => {
            format!("rejected: the node does not know layout {}", version.0)
        }
        Err(FencingRejection::Refused(Refusal::NotOwner(view))) => {
            format!("rejected: the node has no role under {}", describe::view(*view))
        }
        Err(FencingRejection::Refused(Refusal::Entering)) => {
            "rejected: the node does not know its purge watermark".to_owned()
        }
        Err(FencingRejection::OtherLayouts) => "rejected: the layout is known with different content".to_owned(),
    }
}
