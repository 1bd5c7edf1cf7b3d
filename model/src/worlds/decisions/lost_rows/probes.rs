//! Checks of listings and of full disks in each state of a corrupt row. They leave the state unchanged.

use std::collections::BTreeMap;

use trellis_spec::gate::GateState;
use trellis_spec::listing::unreadable::{listed_instead, stand_in};
use trellis_spec::listing::{Listing, ListingStep, ReplyFilter, Scanned};
use trellis_spec::quorum::{NodeId, Verdict, Vote};
use trellis_spec::register::loss::{Holding, Loss, Survey, counts_unstored, replacement};
use trellis_spec::register::{Accepted, Fetch, Purpose, Reply, Request};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::page::list_unreadable;
use trellis_spec::version::{Snapshot, Version, VersionId, Window};

use super::{FENCES, Findings, PLACEHOLDER, Replica, Row, id, object};
use crate::operations::value::{Body, OpIndex, RowValue};
use crate::worlds::rules::MutantRules;

/// A time above all other ballots.
const SURVEY_TIME: u64 = 300;

impl Row {
    /// Lists the row as an object and as a version, assuming that it cannot be read if the pages differ.
    pub(super) fn probe_listings(&self, silent: Option<usize>, findings: &mut Findings) {
        let placeholder = RowValue::Object(PLACEHOLDER, Body::Detached);
        let mut listing = Listing::<_, _, MutantRules>::new(self.sets(), ReplyFilter::All);
        let mut snapshots = Vec::new();
        for node in self.without(silent) {
            let head = match self.replicas[node].ceiling() {
                Some(_) => stand_in::<RowValue, MutantRules>().accepted,
                None => self.replicas[node].cell.accepted.clone().map(Accepted::into_head),
            };
            let version = head.clone().and_then(|head| head.try_map(|value| Some(Version::legacy(value))));
            snapshots.push(Snapshot {
                current: None,
                versions: version.into_iter().map(|row| (VersionId::Null, row)).collect(),
                agrees: true,
                bound: None,
            });
            let scanned = Scanned {
                rows: head.into_iter().map(|head| (0_u8, head)).collect(),
                bound: None,
                gate: GateState::default(),
            };
            let ListingStep::Done(mut page) = listing.on_scanned(id(node), scanned) else {
                continue;
            };
            if !page.suspects.is_empty() {
                page.resolve_suspect(&0, listed_instead::<_, MutantRules>(placeholder));
            }
            self.check_result(page.rows.get(&0), findings);
            let listed = list_unreadable::<_, MutantRules>(&snapshots, Window::newest(1), &placeholder);
            let shown = listed.versions.first().and_then(|version| version.body.object().copied());
            let shown = object(PLACEHOLDER, Stamp::ZERO, Body::Detached).try_map(|_| shown);
            self.check_result(shown.as_ref(), findings);
            return;
        }
    }

    /// Lets each replica with a corrupt head request promises while any set of disks is full.
    pub(super) fn probe_full_disks(&self, silent: Option<usize>, findings: &mut Findings) {
        for node in self.without(silent).filter(|node| self.replicas[*node].ceiling().is_some()) {
            for full in (0..1_usize << self.replicas.len()).filter(|full| full & (1 << node) == 0) {
                findings.require(FENCES, !self.clone().loses_delayed_write(node, full, silent));
            }
        }
    }

    /// Whether `me` stores a placeholder, and the others then acknowledge an older write. `full` is a bit set.
    fn loses_delayed_write(mut self, me: usize, full: usize, silent: Option<usize>) -> bool {
        // As in a survey, promises are requested only if the heads indicate a loss.
        if self.decide(None, &Request::Read(Fetch::Metadata), silent).is_none() {
            return false;
        }
        let ballot = Stamp::new(SURVEY_TIME, 1);
        let purpose = Purpose::Settle;
        let sets = self.sets();
        let mut replies = BTreeMap::new();
        let mut unstored = Vec::new();
        for node in self.without(silent) {
            let before = self.replicas[node].clone();
            let prepare = Request::Prepare { ballot, purpose };
            let holding = self.replicas[node].holding(&prepare);
            if full & (1 << node) != 0 && holding != Holding::Corrupt {
                self.replicas[node] = before;
                unstored.push((id(node), holding));
            } else {
                replies.insert(id(node), holding);
            }
        }
        if !unstored.is_empty() && !counts_unstored::<_, MutantRules>(&sets, id(me), &replies) {
            return false;
        }
        replies.extend(unstored);
        let survey = Survey {
            sets: &sets,
            remaining: &Vec::from_iter(self.without(self.departed(silent)).map(id)),
            replies: &replies,
        };
        let write = Request::Write(object(OpIndex(1), Stamp::new(SURVEY_TIME - 1, 1), Body::Here));
        let accepts = |mut replica: Replica| replica.serve(&write) == Some(Reply::Accept);
        let vote = |node: NodeId| {
            let replica = &self.replicas[node.0 as usize];
            // Another corrupt replica may first conclude an earlier survey of its own.
            let replaced = replica.ceiling().map(|ceiling| Replica {
                cell: replacement::<_, MutantRules>(None, Stamp::new(SURVEY_TIME - 2, 1), ceiling),
                damage: None,
                is_leaving: replica.is_leaving,
            });
            if node != id(me) && (accepts(replica.clone()) || replaced.is_some_and(accepts)) {
                Vote::Yes
            } else {
                Vote::No
            }
        };
        survey.loss_of_head::<MutantRules>(true, false) == Some(Loss::Row) && sets.verdict(vote) == Verdict::Reached
    }
}
