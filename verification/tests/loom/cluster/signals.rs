//! Waiting for a change signal.

use futures_util::FutureExt;
use loom::future::block_on;

use super::changes::Signal;
use crate::sync::{Arc, AtomicU64, Ordering};
use crate::{explore, spawn};

/// This test detects the following bugs: reading the counter before subscribing; incrementing the counter after the
/// wake-up.
#[test]
fn no_change_is_missed() {
    explore(3, || {
        let signal = Arc::new(Signal::default());
        let bits = Arc::new(AtomicU64::new(0));
        let mut changes = signal.subscribe();
        let notifiers = [1, 2].map(|bit| {
            let signal = signal.clone();
            let bits = bits.clone();
            spawn(move || {
                bits.fetch_or(bit, Ordering::SeqCst);
                signal.changed();
            })
        });
        while bits.load(Ordering::SeqCst) != 3 {
            block_on(changes.changed());
        }
        notifiers.into_iter().for_each(|notifier| notifier.join().unwrap());
    });
}

#[test]
fn no_change_is_seen_twice() {
    explore(0, || {
        let signal = Signal::default();
        let mut first = signal.subscribe();
        let mut second = signal.subscribe();
        assert_eq!(first.changed().now_or_never(), None);
        signal.changed();
        signal.changed();
        assert_eq!(first.changed().now_or_never(), Some(()));
        assert_eq!(first.changed().now_or_never(), None);
        second.mark_unchanged();
        assert_eq!(second.changed().now_or_never(), None);
        let mut waiting = Box::pin(second.changed());
        assert_eq!(waiting.as_mut().now_or_never(), None);
        signal.changed();
        assert_eq!(waiting.now_or_never(), Some(()));
    });
}
