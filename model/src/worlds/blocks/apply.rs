//! The steps of clients and of the collector.
//!
//! [`blocks`](crate::worlds::blocks) defines *process*, *collector* and *mark*.

use std::collections::BTreeSet;
use std::sync::Arc;

use trellis_spec::block::{Data, DropOutcome, Finding, Placing, UploadVerdict, drop_if_dead, upload_verdict};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{
    Accepted, Conditional, ConditionalOutcome, Content, Fetch, Input, OpId, Read, ReadOutcome, RoundRequest, Step,
    Write, WriteMode, WriteOutcome,
};
use trellis_spec::row::{Block, Guard, Row, Swap, UploadState, VersionId};
use trellis_spec::stamp::Stamp;

use super::last_result::LastResult;
use super::rules::BlockRules;
use super::state::{
    AttemptEnd, Call, Key, NodeReply, Process, RowAttempt, Slot, Stage, State, completion, object, on_scanned,
    reference, upload,
};
use super::{Action, BlockWorld, Changes, Losses, Program, ROW_REPLICAS, StragglerTimeout, version_id};

impl BlockWorld {
    pub(super) fn process_actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (pid, process) in (0_u8..).zip(&state.processes) {
            for (number, node) in (0_u8..).zip(&state.nodes) {
                if node.slots[usize::from(pid)] != Slot::Open || self.has_twin(state, number) {
                    continue;
                }
                actions.push(Action::Deliver(pid, number));
                if self.plan.losses == Losses::Allowed && pid < self.collector() {
                    actions.push(Action::Lose(pid, number));
                }
                let stores_data = matches!(process.call, Some(Call::Keep { with_data: true, .. }));
                if stores_data && state.crashes < self.plan.crashes {
                    actions.push(Action::Cut(pid, number));
                }
            }
            if self.plan.has_straggler_timeout == StragglerTimeout::Short && self.on_timeout(state, pid).is_some() {
                actions.push(Action::StragglerTimeout(pid));
            }
        }
        let collector = &state.processes[usize::from(self.collector())];
        if *collector.stage == Stage::Done && state.inquiries < self.plan.inquiries {
            let versions = state.nodes.iter().flat_map(|node| node.references.keys());
            let versions: BTreeSet<VersionId> = versions.copied().collect();
            let unresolved = versions.into_iter().filter(|version| !state.dead.contains_key(version));
            actions.extend(unresolved.map(|version| Action::Inquire(version.0[0])));
        }
        for (number, node) in (0_u8..).zip(&state.nodes) {
            if !self.has_twin(state, number) {
                actions.extend((0_u8..).zip(&node.late).map(|(index, _)| Action::Late(number, index)));
            }
        }
    }

    /// The stage and the step of a process after its straggler timeout; `None` if it would keep waiting.
    pub(super) fn on_timeout(&self, state: &State, pid: u8) -> Option<(Stage, Step<Row, AttemptEnd>)> {
        let (mut stage, _) = self.replay_round(state, pid, None);
        let Stage::Row(_, attempt) = &mut stage else {
            return None;
        };
        match attempt.on(Input::StragglerTimeout) {
            Step::Wait => None,
            step @ (Step::Ask(_) | Step::Again { .. } | Step::Done(_)) => Some((stage, step)),
        }
    }

    /// The stage of a process after it has received all replies of its round, with the reply of `last` at the end.
    pub(super) fn replay_round(&self, state: &State, pid: u8, last: Option<u8>) -> (Stage, Step<Row, AttemptEnd>) {
        let process = &state.processes[usize::from(pid)];
        let mut stage = (*process.stage).clone();
        let mut step = Step::Wait;
        let others = (0_u8..).take(state.nodes.len()).filter(|node| Some(*node) != last);
        for node in others.chain(last) {
            let Slot::Replied(node_reply) = &state.nodes[usize::from(node)].slots[usize::from(pid)] else {
                continue;
            };
            let from = NodeId(u64::from(node));
            match (&mut stage, node_reply) {
                (Stage::Row(_, attempt), NodeReply::Row(reply)) => {
                    step = attempt.on(Input::Reply(process.round, from, reply.clone()));
                }
                (Stage::Placing(placing), NodeReply::Kept(reply)) => placing.on_reply(from, *reply),
                (Stage::Listing(listing), NodeReply::Scanned(scanned)) => {
                    step = on_scanned(listing, from, scanned.clone());
                }
                (Stage::Row(..) | Stage::Placing(_) | Stage::Listing(_) | Stage::Done, _) => {}
            }
        }
        (stage, step)
    }

    pub(super) fn apply(&self, state: &mut State, action: Action) {
        match action {
            Action::Inquire(version) => self.inquire(state, version_id(version)),
            Action::Deliver(pid, node) => self.deliver(state, pid, node),
            Action::Lose(pid, node) => self.serve_only(state, pid, node, false),
            Action::Cut(pid, node) => {
                state.crashes += 1;
                self.serve_only(state, pid, node, true);
            }
            Action::StragglerTimeout(pid) => {
                if let Some((stage, step)) = self.on_timeout(state, pid) {
                    state.process(pid).stage = Arc::new(stage);
                    self.on_step(state, pid, step);
                }
            }
            Action::Late(node, index) => {
                let node = state.node(node);
                if let Some(call) = node.late.iter().nth(index.into()).cloned() {
                    node.late.remove(&call);
                    self.handle(node, &call, false);
                }
            }
            Action::Drop(node, version) => {
                let version = version_id(version);
                state.dropped = true;
                let dead = state.dead.get(&version).cloned();
                let node = state.node(node);
                if let (Some(reference), Some(dead)) = (node.references.get(&version), &dead) {
                    match drop_if_dead(reference, dead, node.references.len() > 1, 0) {
                        DropOutcome::Gone => _ = node.references.remove(&version),
                        DropOutcome::Replaced(mark) => {
                            node.references.remove(&version);
                            node.mark = Some(mark);
                        }
                        DropOutcome::Kept => {}
                    }
                }
            }
            Action::Relay(pid, source, target) => self.start_relay(state, pid, source, target),
            Action::ContinueRelay => self.continue_relay(state),
            Action::Notice(node) => state.node(node).found_unreferenced = true,
            Action::Delete(node) => {
                state.deleted |= state.nodes[usize::from(node)].data == Data::Verified;
                let node = state.node(node);
                (node.data, node.mark, node.found_unreferenced) = (Data::Absent, None, false);
            }
            Action::Learn
            | Action::Pull(..)
            | Action::Fetch(_)
            | Action::Synced(_)
            | Action::Retire(_)
            | Action::Leave => self.apply_transition(state, &action),
        }
    }

    /// Starts a client, or restarts it with a new version, at a time later than `above`.
    pub(super) fn start_client(&self, state: &mut State, pid: u8, above: u64) {
        let program = self.plan.programs[usize::from(pid)];
        let time = state.start_times[usize::from(pid)].max(above + 1);
        let process = state.process(pid);
        process.version = Self::version(pid, process.tries);
        process.stamp = Stamp::new(time, u64::from(pid) + 1);
        (process.step, process.stamps) = (0, 0);
        process.until = match program {
            Program::Put | Program::Copy => time + self.plan.valid,
            Program::Delete | Program::Abort | Program::DropBucket | Program::Change => u64::MAX,
            Program::Upload | Program::Resume | Program::Finish => 0,
        };
        match program {
            Program::Put | Program::Copy | Program::Upload => self.store_block(state, pid, program != Program::Copy),
            Program::Delete => {
                let write = Self::write(process, WriteMode::Strict, Content::Tombstone);
                self.run_attempt(state, pid, Key::Object, RowAttempt::Write(write));
            }
            Program::Resume | Program::Finish => {
                process.until = time;
                let write = Self::write(process, WriteMode::Strict, Content::Value(object(process.version)));
                self.run_attempt(state, pid, Key::Object, RowAttempt::Write(write));
            }
            Program::Abort => {
                let read = Read::new(Self::row_sets(), Fetch::Metadata);
                self.run_attempt(state, pid, Key::Upload, RowAttempt::Read(read));
            }
            Program::Change => {
                let read = Read::new(Self::row_sets(), Fetch::Metadata);
                self.run_attempt(state, pid, Key::Object, RowAttempt::Read(read));
            }
            Program::DropBucket => self.continue_deletion(state, pid),
        }
    }

    fn write(process: &Process, mode: WriteMode, content: Content<Row>) -> Write<Row, BlockRules> {
        Write::new(mode, Self::row_sets(), OpId(process.version.0), content, process.until)
    }

    pub(super) fn store_block(&self, state: &mut State, pid: u8, with_data: bool) {
        let process = state.process(pid);
        let reference = reference(process.version, process.until);
        let view = process.view;
        let sets = Self::sets(view);
        process.stage = Arc::new(Stage::Placing(Placing::new(Block::default(), sets.clone())));
        let call = Call::Keep { reference, with_data, view };
        self.send(state, pid, call, sets.members().into_iter().map(node_index));
    }

    /// Starts a round. Unserved requests of the previous round can still arrive.
    pub(super) fn send(&self, state: &mut State, pid: u8, call: Call, nodes: impl Iterator<Item = u8>) {
        self.end_round(state, pid);
        state.process(pid).call = Some(call);
        nodes.for_each(|node| state.node(node).slots[usize::from(pid)] = Slot::Open);
    }

    fn end_round(&self, state: &mut State, pid: u8) {
        let call = state.process(pid).call.take();
        if let Some(relay) = &mut state.relay {
            relay.caller.take_if(|caller| *caller == pid);
        }
        for number in (0..).take(state.nodes.len()) {
            if state.nodes[usize::from(number)].slots[usize::from(pid)] == Slot::Empty {
                continue;
            }
            let node = state.node(number);
            let slot = std::mem::take(&mut node.slots[usize::from(pid)]);
            if let (Slot::Open, Some(call)) = (slot, &call) {
                node.late.insert(call.clone());
            }
        }
    }

    pub(super) fn finish(&self, state: &mut State, pid: u8) {
        self.end_round(state, pid);
        state.process(pid).stage = Arc::new(Stage::Done);
    }

    pub(super) fn run_attempt(&self, state: &mut State, pid: u8, key: Key, mut attempt: RowAttempt) {
        let process = state.process(pid);
        let step = attempt.on(Input::Start(process.stamp));
        process.stage = Arc::new(Stage::Row(key, attempt));
        self.on_step(state, pid, step);
    }

    pub(super) fn on_step(&self, state: &mut State, pid: u8, mut step: Step<Row, AttemptEnd>) {
        loop {
            step = match step {
                Step::Wait => return,
                Step::Ask(round_request) => return self.send_to_row(state, pid, round_request),
                Step::Done(outcome) => return self.on_attempt_end(state, pid, outcome),
                Step::Again { above } => match self.retry(state, pid, above) {
                    Some(step) => step,
                    None => {
                        state.process(pid).result = LastResult::OutOfStamps;
                        return self.finish(state, pid);
                    }
                },
            }
        }
    }

    /// Retries an attempt under a new stamp; `None` if the operation has used all its stamps.
    fn retry(&self, state: &mut State, pid: u8, above: Stamp) -> Option<Step<Row, AttemptEnd>> {
        let issuer = u64::from(pid) + 1;
        // An inquiry starts without a ballot, so the collector may use one more stamp than a client.
        let max_stamps = self.plan.stamps + u8::from(pid == self.collector());
        let process = state.process(pid);
        process.stamps += 1;
        if process.stamps > max_stamps {
            return None;
        }
        process.stamp = Stamp::new(above.time + 1, issuer);
        match Arc::make_mut(&mut process.stage) {
            Stage::Row(_, attempt) => Some(attempt.on(Input::Again(process.stamp))),
            Stage::Placing(_) | Stage::Listing(_) | Stage::Done => None,
        }
    }

    fn send_to_row(&self, state: &mut State, pid: u8, round_request: RoundRequest<Row>) {
        let process = state.process(pid);
        let Stage::Row(key, _) = *process.stage else { return };
        process.round = round_request.round;
        // Only full reads address a single node, and this world has none.
        self.send(state, pid, Call::Row(key, round_request.request), 0..ROW_REPLICAS);
    }

    /// Writes the row that refers to the block, now that the block is stored.
    pub(super) fn on_stored(&self, state: &mut State, pid: u8) {
        self.end_round(state, pid);
        let process = state.process(pid);
        process.result = LastResult::Stored;
        let version = process.version;
        let view = process.view;
        if view == super::first_view() {
            state.stored_before.insert(version);
        }
        if self.has_layout_change() {
            return self.write_at_once(state, pid);
        }
        let process = state.process(pid);
        match self.plan.programs[usize::from(pid)] {
            Program::Put | Program::Copy => {
                let content = Content::Value(object(process.version));
                let write = Self::write(process, WriteMode::Available, content);
                self.run_attempt(state, pid, Key::Object, RowAttempt::Write(write));
            }
            Program::Upload => {
                let claim = UploadState::Completing(completion(process.version, process.stamp));
                process.step = 1;
                let until = process.stamp.time;
                self.swap_upload(state, pid, OpId::default(), claim, until);
            }
            Program::Delete | Program::Abort | Program::Resume | Program::Finish => {}
            Program::DropBucket | Program::Change => {}
        }
    }

    /// Writes the object's row in one step. In worlds with a layout change, only the later steps are of interest.
    fn write_at_once(&self, state: &mut State, pid: u8) {
        let process = state.process(pid);
        process.result = LastResult::StoredAndWritten;
        let ballot = process.stamp;
        let version = process.version;
        let accepted = Accepted { ballot, op: OpId(version.0), base: None, content: Content::Value(object(version)) };
        for number in 0..ROW_REPLICAS {
            let cell = &mut state.node(number).object;
            if cell.promised < ballot {
                (cell.promised, cell.accepted) = (ballot, Some(accepted.clone()));
            }
        }
        self.finish(state, pid);
    }

    fn swap_upload(&self, state: &mut State, pid: u8, from: OpId, to: UploadState, until: u64) {
        let process = state.process(pid);
        let op = OpId([0x80 + pid * OP_IDS_PER_CLIENT + process.step; 16]);
        process.upload = op;
        let swap = Swap { guard: Guard::WrittenBy(from), content: Content::Value(upload(to, until)) };
        let swap = Conditional::new(Self::row_sets(), op, swap, u64::MAX);
        self.run_attempt(state, pid, Key::Upload, RowAttempt::Swap(swap));
    }

    /// Changes an object's metadata, which writes the same version again.
    fn change_metadata(&self, state: &mut State, pid: u8, row: &Accepted<Row>) {
        let process = state.process(pid);
        if row.content.live().is_none() {
            return self.finish(state, pid);
        }
        process.stamp = process.stamp.max(Stamp::new(row.ballot.time + 1, process.stamp.by.0));
        let op = OpId([0x80 + pid * OP_IDS_PER_CLIENT; 16]);
        let content = Content::Value(object(process.version));
        let attempt = match self.plan.changes {
            Changes::Guarded => {
                let guard = Guard::WrittenBy(row.op);
                RowAttempt::Swap(Conditional::new(Self::row_sets(), op, Swap { guard, content }, u64::MAX))
            }
            Changes::Blind => RowAttempt::Write(Self::write(process, WriteMode::Available, content)),
        };
        self.run_attempt(state, pid, Key::Object, attempt);
    }

    pub(super) fn on_attempt_end(&self, state: &mut State, pid: u8, outcome: AttemptEnd) {
        self.end_round(state, pid);
        let process = state.process(pid);
        process.result = LastResult::of(&outcome);
        let step = process.step;
        let program = self.plan.programs.get(usize::from(pid));
        let is_upload = program == Some(&Program::Upload);
        if program == Some(&Program::DropBucket) {
            return self.on_deletion(state, pid, outcome);
        }
        match outcome {
            AttemptEnd::Write(WriteOutcome::Written(_)) if is_upload => {
                process.step = 3;
                let claimed = process.upload;
                let completed = UploadState::Completed(completion(process.version, process.stamp));
                let until = process.stamp.time;
                process.stamp = Stamp::new(process.stamp.time + 1, process.stamp.by.0);
                self.swap_upload(state, pid, claimed, completed, until);
            }
            AttemptEnd::Write(WriteOutcome::Unknown) if program == Some(&Program::Put) => {
                process.tries += 1;
                let last_time = process.stamp.time;
                if process.tries < self.plan.versions {
                    self.start_client(state, pid, last_time);
                } else {
                    self.finish(state, pid);
                }
            }
            AttemptEnd::Swap(ConditionalOutcome::Written(_)) if is_upload && step == 1 => {
                process.step = 2;
                process.until = process.stamp.time;
                let content = Content::Value(object(process.version));
                let write = Self::write(process, WriteMode::Strict, content);
                self.run_attempt(state, pid, Key::Object, RowAttempt::Write(write));
            }
            AttemptEnd::Read(ReadOutcome::Found(Some(accepted))) if pid == self.collector() => {
                let verdict = match accepted.content.live() {
                    Some(Row::Bucket(bucket)) => return self.on_bucket(state, bucket),
                    Some(Row::Upload(upload)) => upload_verdict::<BlockRules>(upload),
                    Some(_) | None => UploadVerdict::Kept,
                };
                match verdict {
                    UploadVerdict::Kept => self.inquire_bucket(state),
                    UploadVerdict::UpToObject(until) => self.inquire_object(state, until),
                }
            }
            AttemptEnd::Read(ReadOutcome::Found(Some(accepted))) if program == Some(&Program::Change) => {
                self.change_metadata(state, pid, &accepted);
            }
            AttemptEnd::Read(ReadOutcome::Found(Some(accepted))) => {
                process.step = 1;
                match accepted.content.live() {
                    Some(Row::Upload(row))
                        if !matches!(row.state, UploadState::Completed(_) | UploadState::Aborted) =>
                    {
                        let until = row.until;
                        process.stamp = process.stamp.max(Stamp::new(accepted.ballot.time + 1, process.stamp.by.0));
                        self.swap_upload(state, pid, accepted.op, UploadState::Aborted, until);
                    }
                    Some(_) | None => self.finish(state, pid),
                }
            }
            AttemptEnd::Inquiry(Finding::Dead(dead)) => {
                let version = process.version;
                state.dead.insert(version, dead);
                self.finish(state, pid);
            }
            AttemptEnd::Inquiry(Finding::NoQuorum) => self.inquire_bucket(state),
            AttemptEnd::Inquiry(Finding::Alive(_))
            | AttemptEnd::Write(_)
            | AttemptEnd::Swap(_)
            | AttemptEnd::Read(_)
            | AttemptEnd::Listed(_) => self.finish(state, pid),
        }
    }
}

/// The number of operation IDs that each client has for its compare-and-swaps.
const OP_IDS_PER_CLIENT: u8 = 4;

fn node_index(node: NodeId) -> u8 {
    u8::try_from(node.0).unwrap_or(u8::MAX)
}
