//! Looks at disks, which may take long or hang.

use std::time::Duration;

use tokio::sync::Semaphore;
use trellis_env::Env;

use crate::sync::{Arc, Mutex, PoisonError};

/// After a costly look, nobody looks for so many times as long as it took: it takes a hundredth of the disk's time at most.
const REST_TO_LOOK: u32 = 99;

/// A caller gets what is seen now, or what was seen last if that takes too long. There is one look at a time: a disk
/// that hangs holds up one thread, however often it is asked for.
pub(crate) struct Look<T> {
    last: Arc<Mutex<Option<Seen<T>>>>,
    turn: Arc<Semaphore>,
}

#[derive(Clone)]
struct Seen<T> {
    what: T,
    /// When the next look is due that is a costly one, in monotonic time.
    due: Duration,
}

impl<T> Default for Look<T> {
    fn default() -> Self {
        Look {
            last: Arc::default(),
            turn: Arc::new(Semaphore::new(1)),
        }
    }
}

impl<T: Clone + Send + 'static> Look<T> {
    /// The same for what costs much: what was seen is told again for a while, the longer the more time it took.
    pub(crate) async fn look_seldom(
        &self,
        env: &Env,
        within: Duration,
        see: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let now = env.clock.monotonic();
        match self.last().filter(|seen| now < seen.due) {
            Some(seen) => Some(seen.what),
            None => self.look(env, within, see).await,
        }
    }

    fn last(&self) -> Option<Seen<T>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What `see` sees if it ends `within` this time, or else what it saw last, if ever. It may block.
    pub async fn look(&self, env: &Env, within: Duration, see: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (last, turn, clock) = (self.last.clone(), self.turn.clone(), env.clock.clone());
        let look = async move {
            let turn = turn.acquire_owned().await;
            let seeing = tokio::task::spawn_blocking(move || {
                let began = clock.monotonic();
                let what = see();
                let now = clock.monotonic();
                let due = now + now.saturating_sub(began) * REST_TO_LOOK;
                *last.lock().unwrap_or_else(PoisonError::into_inner) = Some(Seen { what, due });
                drop(turn);
            });
            // It goes on when nobody waits for it any more.
            let _ = seeing.await;
        };
        let _ = env.timeout(within, look).await;
        self.last().map(|seen| seen.what)
    }
}

#[cfg(test)]
mod tests {
    use trellis_env::{Boxed, Clock};

    use super::*;
    use std::sync::mpsc;

    #[tokio::test]
    async fn who_asks_does_not_wait_for_a_disk_that_hangs() {
        let (env, look) = (Env::real(), Look::default());
        let (patient, impatient) = (Duration::from_secs(60), Duration::from_millis(1));
        assert_eq!(look.look(&env, patient, || 1).await, Some(1));
        let (go_on, hangs) = mpsc::channel::<()>();
        let hang = move || {
            let _ = hangs.recv();
            2
        };
        assert_eq!(look.look(&env, impatient, hang).await, Some(1), "what was seen last");
        assert_eq!(look.look(&env, impatient, || 3).await, Some(1), "one look at a time");
        drop(go_on);
        assert_eq!(look.look(&env, patient, || 4).await, Some(4));
    }

    /// Time that passes when a test says so.
    #[derive(Default)]
    struct Hand(Mutex<Duration>);

    impl Hand {
        fn turn(&self, by: Duration) {
            *self.0.lock().unwrap() += by;
        }
    }

    impl Clock for Hand {
        fn wall_us(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock().unwrap()
        }

        fn sleep(&self, _: Duration) -> Boxed<'static, ()> {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn what_takes_long_is_looked_at_seldom() {
        let hand = Arc::new(Hand::default());
        let env = Env {
            clock: hand.clone(),
            ..Env::real()
        };
        let (look, second) = (Look::default(), Duration::from_secs(1));
        let count = |seen: u32| {
            let (hand, env, look) = (hand.clone(), &env, &look);
            let see = move || {
                hand.turn(second);
                seen
            };
            async move { look.look_seldom(env, second, see).await }
        };
        assert_eq!(count(1).await, Some(1));
        hand.turn(98 * second);
        assert_eq!(count(2).await, Some(1));
        hand.turn(second);
        assert_eq!(count(3).await, Some(3));
    }
}
