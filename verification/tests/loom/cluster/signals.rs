//! Waiting for a change signal.

use futures_util::FutureExt;
use loom::future::block_on;

use super::changes::Signal;
use crate::sync::{Arc, AtomicU64, Ordering};
use crate::{explore, spawn};

/// Detects: reading the counter before subscribing; incrementing the counter after the wake-up.
#[test]
fn no_change_is_missed() {
    explore(3, || {
        let (signal, facts) = (Arc::new(Signal::default()), Arc::new(AtomicU64::new(0)));
        let mut changes = signal.subscribe();
        let notifiers = [1, 2].map(|fact| {
            let (signal, facts) = (signal.clone(), facts.clone());
            spawn(move || {
                facts.fetch_or(fact, Ordering::SeqCst);
                signal.changed();
            })
        });
        while facts.load(Ordering::SeqCst) != 3 {
            block_on(changes.changed());
        }
        notifiers.into_iter().for_each(|notifier| notifier.join().unwrap());
    });
}

#[test]
fn no_change_is_seen_twice() {
    explore(0, || {
        let signal = Signal::default();
        let (mut one, mut other) = (signal.subscribe(), signal.subscribe());
        assert_eq!(one.changed().now_or_never(), None);
        signal.changed();
        signal.changed();
        assert_eq!(one.changed().now_or_never(), Some(()));
        assert_eq!(one.changed().now_or_never(), None);
        other.mark_unchanged();
        assert_eq!(other.changed().now_or_never(), None);
        let mut waiting = Box::pin(other.changed());
        assert_eq!(waiting.as_mut().now_or_never(), None);
        signal.changed();
        assert_eq!(waiting.now_or_never(), Some(()));
    });
}
