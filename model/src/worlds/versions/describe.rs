//! The participants and messages of the world, for transcripts and diagrams.
//!
//! [`versions`](crate::worlds::versions) defines *current row*.

use trellis_spec::register::{self, Accepted, Cell, Reply};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Outcome, Request, Response, RowId, Version, VersionId};

use super::layout::View;
use super::replica::Replica;
use super::script::Object;
use super::state::State;
use super::{Action, VersionWorld};
use crate::story::elements::{Event, NoteScope, Party};
use crate::story::narrated::{Lifeline, Narrated, letter};
use crate::workbench::show::words;

impl VersionWorld {
    /// The index of the client that runs an operation.
    pub(crate) fn client_of(&self, op: usize) -> usize {
        self.script.lines[..=op].iter().filter(|line| !line.follows).count() - 1
    }

    /// The client of an operation, with the operation's result.
    pub(crate) fn client_lifeline(&self, state: &State, op: usize) -> Lifeline {
        let result = (state.calls[op].outcome()).map(|result| format!("#{op} returns: {}", outcome(result)));
        Lifeline::client(self.client_of(op), format!("#{op} {}", self.script.lines[op].name)).with_facts(result)
    }

    /// The request of an operation to a replica, and the response.
    fn exchange(&self, last: &State, op: usize, replica: usize, is_received: bool) -> Vec<Event> {
        let client = Party::client(self.client_of(op));
        let node = Party::node(replica);
        let mut state = last.clone();
        let served = self.serve_call(&mut state, op, replica);
        match (state.calls[op].coordinator(), served) {
            (Some(coordinator), Some(served)) => vec![
                client.sends(node, format!("#{op} {}", request(&coordinator.request))),
                node.replies(client, response(&served), is_received),
            ],
            (Some(_), None) => vec![
                client.sends(node, format!("#{op} request under the first layout")),
                node.replies(client, "view rejected".to_owned(), true),
            ],
            (None, _) => vec![client.note(format!("#{op} sends no request"))],
        }
    }
}

impl Narrated for VersionWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let client = |op: usize| {
            let activity = state.calls[op].coordinator().map(|coordinator| {
                let awaited = (0..self.nodes()).filter(|replica| self.awaits(state, op, *replica));
                let awaited: String = awaited.map(letter).collect();
                format!("#{op} awaits {awaited}: {}", request(&coordinator.request))
            });
            self.client_lifeline(state, op).with_activity(activity)
        };
        let clients = (0..state.calls.len()).map(client);
        let replicas = state.replicas.iter().enumerate();
        let replicas = replicas.map(|(index, replica)| Lifeline::node(index, "replica").with_facts(rows(replica)));
        let late = Lifeline::late_requests(state.late.len());
        clients.chain([late]).chain(replicas).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        self.select_rules();
        let note = |op: usize, text: &str| vec![Party::client(self.client_of(op)).note(format!("#{op} {text}"))];
        match action {
            Action::Deliver { op, replica } => self.exchange(last, op, replica, true),
            Action::LoseResponse { op, replica } => self.exchange(last, op, replica, false),
            Action::DeliverAndCrash { op, replica } => {
                let mut events = self.exchange(last, op, replica, true);
                events.push(Party::node(replica).note("crashes and restarts"));
                events
            }
            Action::DeliverLate(index) => {
                let late = &last.late[index];
                vec![Party::UnderWay.sends(Party::node(late.0), request(&late.1))]
            }
            Action::Timeout(op) => note(op, "stops waiting for stragglers"),
            Action::Deadline(op) => note(op, "reaches its deadline"),
            Action::ChangeView(op) => note(op, "learns of the new layout"),
            Action::AdvanceLayout => {
                let text = if last.transition.view == View::Old {
                    "the layout BCD becomes active"
                } else {
                    "the layout ABC is retired"
                };
                vec![Event::Note(NoteScope::All, text.to_owned())]
            }
            Action::Sync { row: index, excluded } => {
                let text = format!("syncs {} without {}", row(last.transition.unsynced[index]), letter(excluded));
                vec![Party::node(self.nodes() - 1).note(text)]
            }
            Action::Purge { replica, tombstone } => {
                vec![Party::node(replica).note(format!("purges {}", row(last.purgeable[tombstone].0)))]
            }
            Action::RaiseWatermark(replica) => vec![Party::node(replica).note("purges a tombstone of another key")],
        }
    }

    fn allows(&self, state: &State, action: Action) -> bool {
        (0..state.calls.len()).any(|op| self.operation_actions(state, op).contains(&action))
            || self.background_actions(state).contains(&action)
    }
}

/// `301.4` is the stamp with time 301 and incarnation 4.
pub(crate) fn stamp(stamp: Stamp) -> String {
    format!("{}.{}", stamp.time, stamp.by.0)
}

pub(crate) fn row(row: RowId) -> String {
    match row {
        RowId::Current => "current".to_owned(),
        RowId::Version(VersionId::Null) => "null".to_owned(),
        RowId::Version(VersionId::Stamped(id)) => format!("v{}", stamp(id)),
    }
}

fn version(version: &Version<Object>) -> String {
    let pending = if version.is_live() { "" } else { " pending" };
    let locked = if version.lock == Default::default() { "" } else { " locked" };
    let null = if version.id == VersionId::Null { " null" } else { "" };
    let revised = "'".repeat(version.revision as usize);
    // An object that was written without versioning has no stamp, so it is named after its operation.
    let unversioned = version.body.object().filter(|_| version.stamp == Stamp::ZERO);
    match unversioned.map(|object| Object(object.0 & !Object::TAG)) {
        Some(Object::LEGACY) => format!("the initial object{revised}{locked}"),
        Some(Object(op)) => format!("#{op}'s object{revised}{locked}"),
        None => format!("v{}{revised}{null}{pending}{locked}", stamp(version.stamp)),
    }
}

pub(crate) fn value(value: &Accepted<Version<Object>>) -> String {
    let content = value.content.live().map_or_else(|| "tombstone".to_owned(), version);
    format!("{content} at {}", stamp(value.ballot))
}

/// Describes a row and its open promise.
pub(crate) fn cell(id: RowId, cell: &Cell<Version<Object>>) -> String {
    let stored = optional_value(cell.accepted.as_ref());
    if cell.has_open_promise() {
        format!("{} = {stored}, promised {}", row(id), stamp(cell.promised))
    } else {
        format!("{} = {stored}", row(id))
    }
}

fn optional_value(accepted: Option<&Accepted<Version<Object>>>) -> String {
    accepted.map_or_else(|| "missing".to_owned(), value)
}

fn rows(replica: &Replica) -> impl Iterator<Item = String> {
    let cells = replica.row_ids().filter_map(|id| Some(cell(id, replica.cell(id)?)));
    let watermark =
        (replica.watermark != Stamp::ZERO).then(|| format!("purge watermark = {}", stamp(replica.watermark)));
    let gate = (replica.gate.ballot != Stamp::ZERO).then(|| format!("gate = {}", words(&replica.gate.gate)));
    cells.chain(watermark).chain(gate)
}

pub(crate) fn response(response: &Response<Object>) -> String {
    let (reply, agrees) = match response {
        Response::Current { reply, agrees, .. } => (register_reply(reply), *agrees),
        Response::Version { reply, .. } => (register_reply(reply), true),
        Response::Scan(snapshot) => {
            let versions: Vec<String> = snapshot.versions.values().map(value).collect();
            let current = optional_value(snapshot.current.as_ref());
            (format!("current = {current}, [{}]", versions.join(", ")), snapshot.agrees)
        }
    };
    if agrees { reply } else { reply + ", rows disagree" }
}

fn register_reply(reply: &Reply<Version<Object>>) -> String {
    match reply {
        Reply::Row { accepted } => optional_value(accepted.as_ref()),
        Reply::Accept => "accepted".to_owned(),
        Reply::Promise { accepted, .. } => format!("promised, {}", optional_value(accepted.as_ref())),
        Reply::Nack { seen } => format!("rejected for {}", stamp(*seen)),
        Reply::Gated => "rejected by the gate".to_owned(),
        Reply::TooFarAhead => "rejected as too far ahead".to_owned(),
    }
}

pub(crate) fn request(request: &Request<Object>) -> String {
    let Request::Row(id, request) = request else {
        return "scan".to_owned();
    };
    match request {
        register::Request::Read(_) => format!("read {}", row(*id)),
        register::Request::Prepare { ballot, .. } if request.reserved_kind().is_some() => {
            format!("reserve {} at {}", row(*id), stamp(*ballot))
        }
        register::Request::Prepare { ballot, .. } => format!("prepare {} at {}", row(*id), stamp(*ballot)),
        register::Request::Write(new) => format!("write {} = {}", row(*id), value(new)),
        register::Request::WriteBack(new) => format!("write back {} = {}", row(*id), value(new)),
        register::Request::Accept(new) => format!("accept {} = {}", row(*id), value(new)),
    }
}

pub(crate) fn outcome(outcome: &Outcome<Object>) -> String {
    let list = |versions: &[Version<Object>]| versions.iter().map(version).collect::<Vec<_>>().join(", ");
    match outcome {
        Outcome::Written(written) => format!("wrote v{}", stamp(*written)),
        Outcome::PreconditionFailed(current) => format!("precondition failed on [{}]", list(current.as_slice())),
        Outcome::Found(found) => format!("found [{}]", list(found.as_slice())),
        Outcome::Listed(listed) => {
            let bound = listed.bound.map(|bound| format!(" above {}", stamp(bound)));
            format!("listed [{}]{}", list(&listed.versions), bound.unwrap_or_default())
        }
        Outcome::Deleted(removed) => format!("deleted [{}]", list(removed.as_slice())),
        Outcome::Amended(amended) => format!("amended {}", version(amended)),
        Outcome::Denied(locked) => format!("denied by {}", version(locked)),
        Outcome::Completed | Outcome::NoSuchVersion | Outcome::Gated | Outcome::Unknown | Outcome::Unavailable => {
            words(outcome)
        }
    }
}
