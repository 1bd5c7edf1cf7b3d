//! A row store at work on a simulated disk, and what must be found of its work later.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;

use super::subjects::{open_engine, small};
use super::{Seeded, apply_to, block_on, put, remove};
use crate::engine::{Engine, Opened, Step};
use crate::files::read_file;
use crate::memory::SimDisk;
use crate::{Batch, Position};

pub(crate) type State = BTreeMap<Bytes, Bytes>;

/// A store at work, and what it was told.
pub(super) struct Run {
    pub(crate) disk: SimDisk,
    pub(crate) engine: Engine,
    random: Seeded,
    pub(crate) applied: Vec<(Position, Batch)>,
    /// After how many steps of the disk somebody may have been told of which position.
    answered: Vec<(usize, u64)>,
}

impl Run {
    pub(crate) fn new(disk: SimDisk, engine: Engine, seed: u64) -> Self {
        Self {
            disk,
            engine,
            random: Seeded::new(seed),
            applied: Vec::new(),
            answered: Vec::new(),
        }
    }

    /// A later life: of a store that was opened and has everything up to `found`.
    pub(crate) fn next(disk: SimDisk, engine: Engine, found: u64, seed: u64) -> Self {
        let rows = rows(&engine).into_iter().map(|(key, value)| put(key, value)).collect();
        let mut next = Self::new(disk, engine, seed);
        next.applied.push((Position(found), rows));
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

    /// One random move; notes what may have been answered.
    pub(crate) fn step(&mut self) {
        match self.random.below(8) {
            0..4 => self.apply(),
            4 | 5 => {
                self.engine.write_step();
                self.answer();
            }
            6 => drop(self.engine.settle_step()),
            _ => drop(self.engine.clean_step()),
        }
    }

    /// Works until the store closes because of a fault.
    pub(super) fn work_on(&mut self) {
        while self.engine.get(b"").is_ok() {
            self.apply();
            self.engine.write_step();
            self.answer();
        }
    }

    /// Finishes everything and closes the store in order.
    pub(crate) fn close(&mut self) {
        let engine = &self.engine;
        while [engine.write_step(), engine.settle_step(), engine.clean_step()].contains(&Step::Worked) {}
        self.answer();
        self.engine.begin_close();
        self.engine.finish_close().unwrap();
    }

    pub(crate) fn answer(&mut self) {
        let durable = |(position, _): &&(Position, Batch)| is_durable(&self.engine, *position);
        if let Some((position, _)) = self.applied.iter().rev().find(durable) {
            self.answered.push((self.disk.steps(), position.0));
        }
    }

    /// The newest position that somebody may have been told of within the first `steps` of the disk.
    pub(crate) fn answered(&self, steps: usize) -> u64 {
        let earlier = self.answered.iter().filter(|(at, _)| *at <= steps);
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
            done = engine.durable(position) => done.is_ok(),
            () = std::future::ready(()) => false,
        }
    })
}

pub(crate) fn rows(engine: &Engine) -> State {
    engine.scan(b"", b"z", 1000).unwrap().value.into_iter().collect()
}

/// Opens what the power cut left and compares; `run` is what had happened up to then.
pub(crate) fn check(run: &Run, left: &SimDisk, answered: u64, what: &str) -> (Engine, Opened) {
    let (engine, opened) = open_engine(left, small()).unwrap_or_else(|error| panic!("{what}: {error}"));
    let found = opened.commit_counter - 1;
    assert!(
        found >= answered,
        "{what}: commit {answered} was answered, the log ends at {found}"
    );
    assert_eq!(
        rows(&engine),
        run.state_at(found),
        "{what}: the rows are not those of commit {found}"
    );
    (engine, opened)
}

pub(crate) fn content(disk: &SimDisk, path: &Path) -> Vec<u8> {
    read_file(disk, path).unwrap().unwrap()
}

pub(super) fn at_work(seed: u64, steps: usize) -> Run {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, small()).unwrap();
    let mut run = Run::new(disk, engine, seed);
    for _ in 0..steps {
        run.step();
    }
    run
}
