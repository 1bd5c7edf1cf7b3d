//! Replays listings.
//!
//! The replay also checks the driver: each replica was queried exactly once before the first reply, replied at most
//! once, and returned rows in order and within the requested range.
//!
//! [`trace`](crate::trace) defines *driver*.

use std::collections::BTreeSet;

use trellis_spec::flaw::Sound;
use trellis_spec::listing::{Listing, ListingStep, Page, Scanned};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::RowKey;
use trellis_spec::trace::{ListingEvent, ListingRun, Omitted};

use super::replayer::Replayer;
use crate::trace::describe::{self, Describer, ValueNames};
use crate::trace::{MachineCounts, Mismatch};

/// Describes the values that a record omits.
pub(super) struct OmittedValues;

impl ValueNames for OmittedValues {
    type Name = Omitted;

    fn name(&self, value: &Omitted) -> String {
        let shape = match value {
            Omitted::Head => "a value, body omitted,",
            Omitted::WithBody => "a value with its inline body",
            Omitted::Whole => "a value",
            Omitted::Gate => "a gate",
            Omitted::Version { .. } => "a version",
        };
        shape.to_owned()
    }
}

type Output = ListingStep<RowKey, Omitted>;

/// The replay state of a listing.
struct Driver<'a> {
    run: &'a ListingRun,
    replayer: Replayer<Listing<RowKey, Omitted, Sound>>,
    queried: BTreeSet<NodeId>,
    replied: BTreeSet<NodeId>,
    has_finished: bool,
}

/// Replays all events of a listing.
pub(crate) fn listing(node: NodeId, run: &ListingRun) -> Result<MachineCounts, Mismatch> {
    let from = describe::key(&run.from);
    let node = describe::node(node);
    let name = format!("a listing from {from} in partition {} at {node}", run.partition.0);
    let mut driver = Driver {
        run,
        replayer: Replayer::new(name, Listing::new(run.sets.clone(), run.counted)),
        queried: BTreeSet::new(),
        replied: BTreeSet::new(),
        has_finished: false,
    };
    for event in &run.events {
        match event {
            ListingEvent::Requested(node) => driver.check_request(*node)?,
            ListingEvent::Scanned(from, page, recorded) => driver.check_reply(*from, page, recorded)?,
            ListingEvent::LeftOut => driver.replayer.checked.cut_off = 1,
        }
    }
    Ok(driver.replayer.checked)
}

impl Driver<'_> {
    fn check_request(&mut self, node: NodeId) -> Result<(), Mismatch> {
        let is_member = self.run.sets.members().contains(&node);
        if is_member && self.replied.is_empty() && self.queried.insert(node) {
            self.replayer.checked.sent += 1;
            return Ok(());
        }
        let expected = "one request to each replica, before any reply";
        let recorded = format!("{} was queried", describe::node(node));
        Err(self.replayer.mismatch("the range", expected, &recorded))
    }

    fn check_reply(
        &mut self,
        from: NodeId,
        page: &Scanned<RowKey, Omitted>,
        recorded: &Output,
    ) -> Result<(), Mismatch> {
        let input = || format!("{} returns {} rows", describe::node(from), page.rows.len());
        let invalid = |requirement: &str| Err(self.replayer.invalid_input(&input(), requirement));
        if self.has_finished {
            return invalid("nothing after the end");
        }
        if let Some(unqueried) = self.run.sets.members().iter().find(|node| !self.queried.contains(node)) {
            return invalid(&format!("{} queried as well", describe::node(*unqueried)));
        }
        if !self.queried.contains(&from) || self.replied.contains(&from) {
            return invalid("replies only from queried nodes, and one from each");
        }
        let limit = usize::try_from(self.run.limit).unwrap_or(usize::MAX);
        let keys = page.rows.iter().map(|(key, _)| key);
        let first = Some(&self.run.from);
        let end = Some(&self.run.to);
        if page.rows.len() > limit.max(1) || !is_in_order(keys, first, end, page.bound.as_ref()) {
            return invalid("rows in order, of the range that was requested, within the limit");
        }
        self.replied.insert(from);
        let describe_both = |expected: &Output, recorded: &Output| {
            describe::differing(expected, recorded, describe_output, first_differing_row)
        };
        let step = self.replayer.machine.on_scanned(from, page.clone());
        self.replayer.check_output(input, &step, recorded, describe_both)?;
        self.has_finished = step != ListingStep::Wait;
        Ok(())
    }
}

/// Returns whether the keys are strictly increasing, start at or after `first`, and are below both `end` and `bound`.
pub(crate) fn is_in_order<'a>(
    keys: impl Iterator<Item = &'a RowKey>,
    first: Option<&RowKey>,
    end: Option<&RowKey>,
    bound: Option<&RowKey>,
) -> bool {
    let mut last = None;
    for key in keys {
        if last.or(first).is_some_and(|previous| previous > key) || last == Some(key) {
            return false;
        }
        last = Some(key);
    }
    let is_beyond_last = |end: &RowKey| last.is_none_or(|last| last < end);
    end.is_none_or(is_beyond_last) && bound.is_none_or(is_beyond_last)
}

/// Describes the first row in which two pages differ.
fn first_differing_row(expected: &Output, recorded: &Output) -> Option<(String, String)> {
    let (ListingStep::Done(expected), ListingStep::Done(recorded)) = (expected, recorded) else {
        return None;
    };
    let keys: BTreeSet<&RowKey> = expected.rows.keys().chain(recorded.rows.keys()).collect();
    let mut rows = keys.iter().map(|key| (describe_row(expected, key), describe_row(recorded, key)));
    rows.find(|(expected, recorded)| expected != recorded)
}

fn describe_output(step: &Output) -> String {
    match step {
        ListingStep::Wait => "wait".to_owned(),
        ListingStep::Overtaken => "another deletion took over".to_owned(),
        ListingStep::Done(page) => {
            let end = page.bound.as_ref().map_or("the end".to_owned(), |bound| describe::key(bound));
            let rows = page.rows.len();
            let suspects = page.suspects.len();
            format!("a page of {rows} rows up to {end}, {suspects} of them to be read again")
        }
    }
}

fn describe_row(page: &Page<RowKey, Omitted>, key: &RowKey) -> String {
    let describe = |value| Describer(&OmittedValues).accepted_value(value);
    let content = page.rows.get(key).map_or("nothing".to_owned(), describe);
    let suffix = if page.suspects.contains(key) { ", to be read again" } else { "" };
    format!("{} is {content}{suffix}", describe::key(key))
}
