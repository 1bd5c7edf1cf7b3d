//! The tasks of one *incarnation* of a node, which lasts from a start to the next crash. The seed determines their
//! order, and a crash cancels them all.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::task::JoinSet;
use trellis_locks::Mutex;

use super::Simulation;
use crate::{Boxed, Spawn};

/// The maximum number of times that a runnable task yields before it is polled.
const YIELDS_MAX: u64 = 3;

/// A handle to the tasks of one incarnation of a node.
#[derive(Clone)]
pub(super) struct Tasks {
    simulation: Simulation,
    node: &'static str,
    incarnation: Arc<Mutex<Incarnation>>,
}

enum Incarnation {
    Up { running: JoinSet<()>, polls_left: Option<u64> },
    Down,
}

impl Tasks {
    pub(super) fn new(simulation: Simulation, node: &'static str) -> Self {
        let incarnation = Incarnation::Up { running: JoinSet::new(), polls_left: None };
        Self { simulation, node, incarnation: Arc::new(Mutex::new(incarnation)) }
    }

    pub(super) fn simulation(&self) -> &Simulation {
        &self.simulation
    }

    pub(super) fn are_up(&self) -> bool {
        self.incarnation(|incarnation| matches!(incarnation, Incarnation::Up { .. }))
    }

    pub(super) fn crash(&self) {
        match self.incarnation(|incarnation| std::mem::replace(incarnation, Incarnation::Down)) {
            Incarnation::Up { running, .. } => {
                self.simulation.record(("crash", self.node));
                // Cancel the tasks outside the lock, because their destructors may access this node.
                drop(running);
            }
            Incarnation::Down => {}
        }
    }

    pub(super) fn crash_after_polls(&self, polls: u64) {
        self.incarnation(|incarnation| match incarnation {
            Incarnation::Up { polls_left, .. } => *polls_left = Some(polls),
            Incarnation::Down => {}
        });
    }

    /// Counts a poll. Returns `false` if the node is down, or is due to crash first.
    fn admit_poll(&self) -> bool {
        self.incarnation(|incarnation| match incarnation {
            Incarnation::Up { polls_left: Some(0), .. } | Incarnation::Down => false,
            Incarnation::Up { polls_left: Some(left), .. } => {
                *left -= 1;
                true
            }
            Incarnation::Up { polls_left: None, .. } => true,
        })
    }

    fn incarnation<T>(&self, step: impl FnOnce(&mut Incarnation) -> T) -> T {
        step(&mut self.incarnation.lock())
    }
}

impl Spawn for Tasks {
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>) {
        let task = ShuffledTask { name, tasks: self.clone(), yields_left: None, work: task };
        let rejected_task = self.incarnation(|incarnation| match incarnation {
            Incarnation::Up { running, .. } => {
                while running.try_join_next().is_some() {}
                running.spawn(task);
                None
            }
            Incarnation::Down => Some(task),
        });
        drop(rejected_task);
    }
}

/// A task that yields a random number of times before each poll.
struct ShuffledTask {
    name: &'static str,
    tasks: Tasks,
    yields_left: Option<u64>,
    work: Boxed<'static, ()>,
}

impl Future for ShuffledTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let yields = self.yields_left.take().unwrap_or_else(|| self.tasks.simulation.draw(YIELDS_MAX));
        if let Some(remaining) = yields.checked_sub(1) {
            self.yields_left = Some(remaining);
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if !self.tasks.admit_poll() {
            self.tasks.crash();
            return Poll::Pending;
        }
        self.tasks.simulation.record_poll(self.tasks.node, self.name);
        self.work.as_mut().poll(context)
    }
}

impl Drop for ShuffledTask {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.tasks.simulation.record_panic();
        }
    }
}
