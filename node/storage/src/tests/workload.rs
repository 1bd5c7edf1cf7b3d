//! A random workload for a row store on a simulated disk, and the check of what must survive a crash.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;

use super::subjects::{open_engine, small_config};
use super::{SeededRandom, apply_to, block_on, put, remove};
use crate::engine::{Engine, OpenReport, Step};
use crate::files::read_file;
use crate::memory::SimDisk;
use crate::{Batch, Position};

pub(crate) type State = BTreeMap<Bytes, Bytes>;

/// A running store, with its applied and acknowledged batches.
pub(super) struct Run {
    pub(crate) disk: SimDisk,
    pub(crate) engine: Engine,
    random: SeededRandom,
    pub(crate) applied: Vec<(Position, Batch)>,
    /// Pairs of a disk step count and the log position (batch sequence number) that was acknowledged by then.
    acknowledged: Vec<(usize, u64)>,
}

impl Run {
    pub(crate) fn new(disk: SimDisk, engine: Engine, seed: u64) -> Self {
        Self { disk, engine, random: SeededRandom::new(seed), applied: Vec::new(), acknowledged: Vec::new() }
    }

    /// A run after a restart, on a store that has recovered everything up to `recovered_position`.
    pub(crate) fn after_restart(disk: SimDisk, engine: Engine, recovered_position: u64, seed: u64) -> Self {
        let rows = rows(&engine).into_iter().map(|(key, value)| put(key, value)).collect();
        let mut next = Self::new(disk, engine, seed);
        next.applied.push((Position(recovered_position), rows));
        next
    }

    pub(crate) fn apply(&mut self) {
        let batch: Batch = (0..1 + self.random.below(4)).map(|_| self.change()).collect();
        let position = self.engine.apply(batch.clone()).unwrap();
        self.applied.push((position, batch));
    }

    fn change(&self) -> (Bytes, crate::Change) {
        let key = format!("key{}", self.random.below(10));
        match self.random.below(8) {
            0 => remove(key),
            1 => put(key, vec![self.random.next() as u8; 600 + self.random.below(900)]),
            _ => put(key, vec![self.random.next() as u8; self.random.below(60)]),
        }
    }

    /// Performs one random action, and records any acknowledgement.
    pub(crate) fn step(&mut self) {
        match self.random.below(8) {
            0..4 => self.apply(),
            4 | 5 => {
                self.engine.write_step();
                self.record_acks();
            }
            6 => drop(self.engine.index_step()),
            _ => drop(self.engine.clean_step()),
        }
    }

    /// Writes until a fault closes the store.
    pub(super) fn work_until_failure(&mut self) {
        while self.engine.get(b"").is_ok() {
            self.apply();
            self.engine.write_step();
            self.record_acks();
        }
    }

    /// Finishes all work and shuts the store down cleanly.
    pub(crate) fn close(&mut self) {
        let engine = &self.engine;
        while [engine.write_step(), engine.index_step(), engine.clean_step()].contains(&Step::Worked) {}
        self.record_acks();
        self.engine.begin_close();
        self.engine.finish_close().unwrap();
    }

    pub(crate) fn record_acks(&mut self) {
        let durable = |(position, _): &&(Position, Batch)| is_durable(&self.engine, *position);
        if let Some((position, _)) = self.applied.iter().rev().find(durable) {
            self.acknowledged.push((self.disk.steps(), position.0));
        }
    }

    /// The newest position that was acknowledged within the first `steps` disk steps.
    pub(crate) fn acknowledged(&self, steps: usize) -> u64 {
        let earlier = self.acknowledged.iter().filter(|(at, _)| *at <= steps);
        earlier.map(|(_, position)| *position).max().unwrap_or(0)
    }

    /// The rows after every batch up to `position`.
    pub(super) fn state_at(&self, position: u64) -> State {
        let mut state = State::new();
        for (_, batch) in self.applied.iter().take_while(|(at, _)| at.0 <= position) {
            apply_to(&mut state, batch);
        }
        state
    }
}

fn is_durable(engine: &Engine, position: Position) -> bool {
    block_on(async {
        tokio::select! {
            biased;
            result = engine.durable(position) => result.is_ok(),
            () = std::future::ready(()) => false,
        }
    })
}

pub(crate) fn rows(engine: &Engine) -> State {
    engine.scan(b"", b"z", 1000).unwrap().value.into_iter().collect()
}

/// Opens a store on `crashed_disk`, and compares its rows with the history in `run`.
pub(crate) fn check(run: &Run, crashed_disk: &SimDisk, acknowledged: u64, context: &str) -> (Engine, OpenReport) {
    let (engine, report) =
        open_engine(crashed_disk, small_config()).unwrap_or_else(|error| panic!("{context}: {error}"));
    let recovered_position = report.commit_counter - 1;
    assert!(
        recovered_position >= acknowledged,
        "{context}: commit {acknowledged} was acknowledged, but the log ends at {recovered_position}"
    );
    assert_eq!(
        rows(&engine),
        run.state_at(recovered_position),
        "{context}: the rows are not those of commit {recovered_position}"
    );
    (engine, report)
}

pub(crate) fn content(disk: &SimDisk, path: &Path) -> Vec<u8> {
    read_file(disk, path).unwrap().unwrap()
}

pub(super) fn run_workload(seed: u64, steps: usize) -> Run {
    run_workload_on(SimDisk::new(), seed, steps)
}

pub(super) fn run_workload_on(disk: SimDisk, seed: u64, steps: usize) -> Run {
    let (engine, _) = open_engine(&disk, small_config()).unwrap();
    let mut run = Run::new(disk, engine, seed);
    for _ in 0..steps {
        run.step();
    }
    run
}
