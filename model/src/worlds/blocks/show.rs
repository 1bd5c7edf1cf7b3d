//! States and messages of a block world as text.
//!
//! `v0` is the first version that client 0 writes, and `v0.1` is its second. A stamp is shown with the number of its
//! issuer.
//!
//! [`blocks`](crate::worlds::blocks) defines *process*, *collector*, *reference* and *mark*.

use std::fmt;

use trellis_spec::block::{Data, StoreReply};
use trellis_spec::register::{Accepted, Cell, Content, Reply, Request};
use trellis_spec::row::{BucketState, Row, UploadState, VersionId};

use super::state::{Call, Node, NodeReply, Process, Slot, Stage, State, initial_upload};
use super::{BlockWorld, Program, VERSIONS_PER_CLIENT};
use crate::worlds::rows::show::{show_stamp, show_view};
use crate::worlds::rows::{Names, Table};

impl State {
    /// The state as a table, with these node names.
    pub(super) fn table(&self, names: &Names) -> Table {
        let untouched = initial_upload(UploadState::Open, 0);
        let has_upload = self.nodes.iter().any(|node| node.upload != untouched);
        let has_bucket = self.nodes.iter().any(|node| node.bucket.accepted.is_some());
        let has_view_column = self.nodes.len() > usize::from(super::ROW_REPLICAS);
        let columns = [
            ("node", true),
            ("object", true),
            ("upload", has_upload),
            ("bucket", has_bucket),
            ("gate", has_bucket),
            ("references", true),
            ("data", true),
            ("view", has_view_column),
        ];
        let visible_cells = |cells: [String; 8]| {
            let cells = cells.into_iter().zip(columns);
            cells.filter(|(_, (_, is_shown))| *is_shown).map(|(cell, _)| cell)
        };
        let by_name = names.by_name();
        let rows = by_name.iter().map(|index| {
            let node = &self.nodes[usize::from(*index)];
            let synced = if node.synced { ", synced" } else { "" };
            let view_text = format!("{}{synced}", show_view(node.view));
            visible_cells([
                names.of(*index).to_string(),
                show_cell(&node.object),
                show_cell(&node.upload),
                show_cell(&node.bucket),
                show_cell(&node.gate),
                show_references(node),
                show_data(node),
                view_text,
            ])
            .collect()
        });
        Table {
            rows: rows.collect(),
            head: visible_cells(columns.map(|(head, _)| head.to_owned())).collect(),
            below: self.lines_below(names, &by_name),
        }
    }

    /// The lines below the table: requests in flight, the progress of each process, and the versions proved dead.
    fn lines_below(&self, names: &Names, by_name: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        for index in by_name {
            let late = self.nodes[usize::from(*index)].late.iter();
            lines.extend(late.map(|late| format!("in flight to {}: {}", names.of(*index), show_call(late))));
        }
        lines.extend(self.relay.iter().map(|relay| {
            let source = relay.source.map(|source| names.of(source));
            let progress = source.map_or("has the data".to_owned(), |source| format!("will fetch from {source}"));
            let target = names.of(relay.target);
            let version = version(relay.reference.version);
            format!("relay of {version}: {target} {progress}")
        }));
        for (pid, process) in self.processes.iter().enumerate() {
            let describe = |node: &u8| {
                let slot = show_slot(&self.nodes[usize::from(*node)].slots[pid])?;
                Some(format!("{} {slot}", names.of(*node)))
            };
            let slots = Vec::from_iter(by_name.iter().filter_map(describe)).join(", ");
            lines.push(format!("{}: {}", self.name(pid), show_progress(process, &slots)));
        }
        lines.extend(self.dead.keys().map(|dead| format!("proved dead: {}", version(*dead))));
        lines
    }

    /// The name of a process. The last process is the collector.
    pub(super) fn name(&self, process: usize) -> String {
        if process + 1 == self.processes.len() { "collector".to_owned() } else { format!("client {process}") }
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Names::letters(u8::try_from(self.nodes.len()).unwrap_or(u8::MAX));
        write!(f, "{}", self.table(&names))
    }
}

impl BlockWorld {
    /// Describes a client's program.
    pub(super) fn program(&self, client: u8) -> String {
        let name = version(Self::version(client, 0));
        match self.plan.programs[usize::from(client)] {
            Program::Put => format!("put {name}"),
            Program::Copy => format!("copy to {name}"),
            Program::Delete => "delete".to_owned(),
            Program::Upload => format!("upload {name}"),
            Program::Abort => "abort the upload".to_owned(),
            Program::Resume => format!("resume the upload of {name}"),
            Program::Finish => format!("finish the upload of {name}"),
            Program::DropBucket => "delete the bucket".to_owned(),
            Program::Change => format!("change the metadata of {name}"),
        }
    }
}

fn show_progress(process: &Process, slots: &str) -> String {
    match (&*process.stage, &process.call) {
        (Stage::Done, _) | (_, None) => process.result.text().unwrap_or("nothing to do").to_owned(),
        (Stage::Placing(_) | Stage::Row(..) | Stage::Listing(_), Some(request)) => {
            format!("{} ({slots})", show_call(request))
        }
    }
}

/// The state of a request at a node; `None` if it was not sent there.
fn show_slot(slot: &Slot) -> Option<&'static str> {
    match slot {
        Slot::Empty => None,
        Slot::Open => Some("has not handled it"),
        Slot::Served => Some("handled it"),
        Slot::Replied(_) => Some("has replied"),
    }
}

pub(super) fn version(version: VersionId) -> String {
    let number = version.0[0].saturating_sub(1);
    match (number / VERSIONS_PER_CLIENT, number % VERSIONS_PER_CLIENT) {
        (client, 0) => format!("v{client}"),
        (client, tries) => format!("v{client}.{tries}"),
    }
}

pub(super) fn show_references(node: &Node) -> String {
    let versions: Vec<String> = node.references.keys().copied().map(version).collect();
    if versions.is_empty() { "none".to_owned() } else { versions.join(", ") }
}

pub(super) fn show_data(node: &Node) -> String {
    let data = match node.data {
        Data::Absent => "absent",
        Data::Verified => "verified",
    };
    let mark = if node.mark.is_some() { ", marked" } else { "" };
    format!("{data}{mark}")
}

fn show_cell(cell: &Cell<Row>) -> String {
    let value_text = show_value(cell.accepted.as_ref());
    if cell.promised > cell.ballot() {
        format!("{value_text}, promised {}", show_stamp(cell.promised))
    } else {
        value_text
    }
}

fn show_value(value: Option<&Accepted<Row>>) -> String {
    let Some(value) = value else {
        return "nothing".to_owned();
    };
    let content = match &value.content {
        Content::Tombstone => "tombstone".to_owned(),
        Content::Value(Row::Object(object)) => version(object.version),
        Content::Value(Row::Upload(upload)) => match &upload.state {
            UploadState::Open => "open".to_owned(),
            UploadState::Completing(to) => format!("completing to {}", version(to.object.version)),
            UploadState::Completed(to) => format!("completed to {}", version(to.object.version)),
            UploadState::Aborted => "aborted".to_owned(),
        },
        Content::Value(Row::Gate(gate)) => format!("{gate:?}").to_lowercase(),
        Content::Value(Row::Bucket(bucket)) => match bucket.state {
            BucketState::Active => "in use".to_owned(),
            BucketState::Deleting { .. } => "being deleted".to_owned(),
            BucketState::Deleted => "deleted".to_owned(),
        },
        Content::Value(Row::Version(_) | Row::AttemptLog(_) | Row::Fence(_)) => "another row".to_owned(),
        Content::Value(Row::Part(_) | Row::Manifest(_) | Row::Page(_) | Row::Annotation(_)) => "another row".to_owned(),
        Content::Value(Row::Name(_) | Row::AccessKey(_) | Row::Extended(_) | Row::Entry(_)) => "another row".to_owned(),
    };
    format!("{content} @{}", show_stamp(value.ballot))
}

pub(super) fn show_call(call: &Call) -> String {
    match call {
        Call::Keep { reference, with_data, view } => {
            let view_text = if view.hi.0 > 1 { format!(", under {}", show_view(*view)) } else { String::new() };
            let data = if *with_data { "and the data" } else { "to existing data" };
            format!("store a reference of {} {data}{view_text}", version(reference.version))
        }
        Call::Scan => "list the bucket".to_owned(),
        Call::Row(key, request) => {
            let row = format!("{key:?}").to_lowercase();
            match request {
                Request::Read(_) => format!("read the {row}"),
                Request::Write(new) => format!("write the {row}: {}", show_value(Some(new))),
                Request::WriteBack(new) => format!("write back the {row}: {}", show_value(Some(new))),
                Request::Prepare { ballot, .. } => format!("promise {} for the {row}", show_stamp(*ballot)),
                Request::Accept(new) => format!("accept the {row}: {}", show_value(Some(new))),
            }
        }
    }
}

pub(super) fn show_reply(reply: &NodeReply) -> String {
    match reply {
        NodeReply::Kept(StoreReply::Both) => "reference and data are present".to_owned(),
        NodeReply::Kept(StoreReply::NeedData) => "the reference is present, the data is not".to_owned(),
        NodeReply::Kept(StoreReply::Neither) => "nothing is stored".to_owned(),
        NodeReply::Stale(view) => format!("view rejected, the node has {}", show_view(*view)),
        NodeReply::Scanned(scanned) => {
            let object = scanned.rows.first().map(|(_, object)| object);
            format!("{}, and the gate is {:?}", show_value(object), scanned.gate.gate).to_lowercase()
        }
        NodeReply::Row(Reply::Row { accepted }) => show_value(accepted.as_ref()),
        NodeReply::Row(Reply::Accept) => "accepted".to_owned(),
        NodeReply::Row(Reply::Promise { accepted, .. }) => format!("promised, holds {}", show_value(accepted.as_ref())),
        NodeReply::Row(Reply::Nack { seen }) => format!("rejected for {}", show_stamp(*seen)),
        NodeReply::Row(Reply::Gated) => "the gate is closed".to_owned(),
        NodeReply::Row(Reply::TooFarAhead) => "too far ahead".to_owned(),
    }
}
