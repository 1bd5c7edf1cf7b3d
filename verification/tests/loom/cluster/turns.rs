//! Whose turn it is to look at a partition, and what comes of news that arrive meanwhile.

use std::sync::Arc;
use std::time::Duration;

use loom::future::block_on;
use trellis_spec::layout::Partition;

use super::due::{Due, Occasion};
use super::presence::{DiskScans, Scanned, Turn};
use crate::sync::{AtomicU64, Ordering};
use crate::{explore, spawn};

const HERE: Partition = Partition(7);

/// Something to be found, and what the last one to look has found of it.
#[derive(Default)]
struct Sight {
    truth: AtomicU64,
    found: AtomicU64,
    looking: AtomicU64,
}

impl Sight {
    /// What each hand of a `Repairer` does.
    fn look_at_due(&self, due: &Due) {
        while let Some(taken) = due.take() {
            assert_eq!(self.looking.fetch_add(1, Ordering::SeqCst), 0, "two look at once");
            self.found.store(self.truth.load(Ordering::SeqCst), Ordering::SeqCst);
            self.looking.fetch_sub(1, Ordering::SeqCst);
            drop(taken);
        }
    }
}

/// Finds: a partition that is given to two; one that is forgotten when the thread that looked at it is done.
#[test]
fn trouble_is_looked_at_after_it_came_by_one_at_a_time() {
    explore(3, || {
        let (due, sight) = (Arc::new(Due::default()), Arc::new(Sight::default()));
        due.add([HERE], Occasion::Turn);
        let hands = [(); 2].map(|()| {
            let (due, sight) = (due.clone(), sight.clone());
            spawn(move || sight.look_at_due(&due))
        });
        sight.truth.store(1, Ordering::SeqCst);
        due.add([HERE], Occasion::Trouble);
        hands.into_iter().for_each(|hand| hand.join().unwrap());
        sight.look_at_due(&due);
        assert_eq!(sight.found.load(Ordering::SeqCst), 1);
    });
}

/// Finds: a wake-up before the partition is there; the same forgetting.
#[test]
fn who_waits_for_something_to_be_due_is_told() {
    explore(3, || {
        let (due, sight) = (Arc::new(Due::default()), Arc::new(Sight::default()));
        let tellers = [1, 2].map(|fact| {
            let (due, sight) = (due.clone(), sight.clone());
            spawn(move || {
                sight.truth.fetch_or(fact, Ordering::SeqCst);
                due.add([HERE], Occasion::Trouble);
            })
        });
        while sight.found.load(Ordering::SeqCst) != 3 {
            block_on(due.some());
            sight.look_at_due(&due);
        }
        tellers.into_iter().for_each(|teller| teller.join().unwrap());
    });
}

/// A look that takes two seconds and pays until the 42nd if it sees the old truth, and half of both otherwise.
fn look(looks: &DiskScans, truth: &AtomicU64) {
    if let Turn::Scan(looking) = looks.turn(HERE, Duration::ZERO) {
        let seen = truth.load(Ordering::SeqCst);
        looking.done(Duration::from_secs(3 - seen), Scanned::default());
    }
}

/// Finds: a doubt that leaves the look that is going on; a look that ends in the name of a later one.
#[test]
fn what_a_look_saw_before_a_doubt_is_not_told_after_it() {
    explore(3, || {
        let (looks, truth) = (Arc::new(DiskScans::default()), Arc::new(AtomicU64::new(1)));
        let doubts = {
            let (looks, truth) = (looks.clone(), truth.clone());
            spawn(move || {
                truth.store(2, Ordering::SeqCst);
                looks.doubt(&[HERE]);
                look(&looks, &truth);
            })
        };
        look(&looks, &truth);
        doubts.join().unwrap();
        match looks.turn(HERE, Duration::from_secs(30)) {
            Turn::Seen(_) => panic!("the old truth counts"),
            Turn::Scan(_) => {}
            Turn::Taken => panic!("nobody looks any more"),
        }
    });
}
