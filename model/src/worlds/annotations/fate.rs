//! The values from which a change of an annotation determines its [`Fate`], after an unknown outcome.
//!
//! The [world](super) has no ballots. Only their position relative to the start of the change matters: a value has an
//! older base if it is at most one write away from the value that the change found, and no other ballot has interfered.

use std::collections::BTreeMap;

use trellis_spec::register::{Accepted, Content, OpId};
use trellis_spec::row::{Address, Annotation, Body, BucketId, NeededBy, Object, Row, UploadId, VersionId};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::annotation::Fate;

use super::Text;
use crate::worlds::rules::MutantRules;

const STARTED: Stamp = Stamp::new(2, 0);

/// What has happened to the row since a compare-and-swap with an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Doubt {
    before: Option<(OpId, Text)>,
    /// The number of writes, up to two.
    writes: u8,
    /// The operation ID of the last write.
    last_op: OpId,
}

impl Doubt {
    pub(super) fn new(before: Option<(OpId, Text)>) -> Self {
        Doubt { before, writes: 0, last_op: before.map(|(op, _)| op).unwrap_or_default() }
    }

    pub(super) fn on_write(&mut self, op: OpId) {
        self.writes = (self.writes + 1).min(2);
        self.last_op = op;
    }

    /// The fate of the change to `text`, if the row is settled with the value `stored`.
    pub(super) fn fate(self, text: Option<Text>, stored: Option<(OpId, Text)>, is_preempted: bool) -> Fate {
        let row = |op, text, base_time| Accepted {
            ballot: Stamp::new(base_time + 1, 0),
            op,
            base: Some(Stamp::new(base_time, 0)),
            content: content(text),
        };
        let base_time = if self.writes < 2 && !is_preempted { STARTED.time - 1 } else { STARTED.time + 1 };
        let before = self.before.map(|(op, text)| row(op, Some(text), 0));
        let settled = row(self.last_op, stored.map(|(_, text)| text), base_time);
        Fate::of::<MutantRules>(&content(text), before.as_ref(), STARTED, &settled)
    }
}

/// The row of a text, of which only the ID matters.
fn content(text: Option<Text>) -> Content<Row> {
    let Some(text) = text else {
        return Content::Tombstone;
    };
    Content::Value(Row::Annotation(Annotation {
        needed_by: NeededBy::Upload(Address::upload(BucketId::default(), 0, b"", UploadId([0; 16]))),
        text: Object {
            version: VersionId([text as u8; 16]),
            modified_ms: 0,
            size: 0,
            etag: String::new(),
            headers: BTreeMap::new(),
            body: Body::Blocks(Vec::new()),
        },
    }))
}
