//! Runs disk measurements, which can be slow or hang, without blocking their callers.

use std::time::Duration;

use tokio::sync::Semaphore;
use trellis_env::Env;

use crate::sync::{Arc, Mutex};

/// An expensive measurement is cached for this multiple of its duration, so that it uses at most 1% of the disk's time.
const CACHE_TIME_FACTOR: u32 = 99;
/// A measurement that takes this long may read from the disk, and would keep it from spinning down.
const SLOW_MEASUREMENT: Duration = Duration::from_secs(1);

/// Returns a fresh measurement, or the previous one after a timeout. Only one measurement runs at a time, so a hung
/// disk blocks a single thread regardless of the number of callers.
pub(crate) struct Sampler<T> {
    last: Arc<Mutex<Option<Measurement<T>>>>,
    permit: Arc<Semaphore>,
}

#[derive(Clone)]
struct Measurement<T> {
    value: T,
    /// The monotonic time until which `measure_throttled` reuses this value.
    expires_at: Duration,
    /// The version of the data that was measured, if the measurement was slow.
    version: Option<u64>,
}

impl<T> Default for Sampler<T> {
    fn default() -> Self {
        Sampler { last: Arc::default(), permit: Arc::new(Semaphore::new(1)) }
    }
}

impl<T: Clone + Send + 'static> Sampler<T> {
    /// Like [`Self::measure`], for expensive measurements. The result is cached for a time proportional to the duration
    /// of the measurement. A slow one is also not repeated until the `version` of the data changes.
    pub(crate) async fn measure_throttled(
        &self,
        env: &Env,
        timeout: Duration,
        version: u64,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let now = env.clock.monotonic();
        let is_current = |last: &Measurement<T>| now < last.expires_at || last.version == Some(version);
        match self.last().filter(is_current) {
            Some(measurement) => Some(measurement.value),
            None => self.measure_version(env, timeout, Some(version), read).await,
        }
    }

    fn last(&self) -> Option<Measurement<T>> {
        self.last.lock().clone()
    }

    /// Runs `read` on a blocking thread and returns its result. After `timeout`, returns the previous
    /// result, if there is one.
    pub(crate) async fn measure(
        &self,
        env: &Env,
        timeout: Duration,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.measure_version(env, timeout, None, read).await
    }

    async fn measure_version(
        &self,
        env: &Env,
        timeout: Duration,
        version: Option<u64>,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let last = self.last.clone();
        let permit = self.permit.clone();
        let clock = env.clock.clone();
        let refresh = async move {
            let permit = permit.acquire_owned().await;
            let task = tokio::task::spawn_blocking(move || {
                let started = clock.monotonic();
                let value = read();
                let now = clock.monotonic();
                let expires_at = now + now.saturating_sub(started) * CACHE_TIME_FACTOR;
                let version = version.filter(|_| now.saturating_sub(started) >= SLOW_MEASUREMENT);
                *last.lock() = Some(Measurement { value, expires_at, version });
                drop(permit);
            });
            // The blocking task continues even if the caller times out.
            let _ = task.await;
        };
        let _ = env.timeout(timeout, refresh).await;
        self.last().map(|measurement| measurement.value)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use trellis_env::{Boxed, Clock};

    use super::*;

    #[tokio::test]
    async fn hung_measurement_returns_the_previous_value() {
        let env = Env::real();
        let sampler = Sampler::default();
        let long_timeout = Duration::from_secs(60);
        let short_timeout = Duration::from_millis(1);
        assert_eq!(sampler.measure(&env, long_timeout, || 1).await, Some(1));
        let (release, blocker) = mpsc::channel::<()>();
        let hang = move || {
            let _ = blocker.recv();
            2
        };
        assert_eq!(sampler.measure(&env, short_timeout, hang).await, Some(1), "the previous value");
        assert_eq!(sampler.measure(&env, short_timeout, || 3).await, Some(1), "one measurement at a time");
        drop(release);
        assert_eq!(sampler.measure(&env, long_timeout, || 4).await, Some(4));
    }

    /// A clock that the test advances.
    #[derive(Default)]
    struct ManualClock(Mutex<Duration>);

    impl ManualClock {
        fn advance(&self, by: Duration) {
            *self.0.lock() += by;
        }
    }

    impl Clock for ManualClock {
        fn wall_us(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock()
        }

        fn sleep(&self, _: Duration) -> Boxed<'static, ()> {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn slow_measurement_is_cached_in_proportion_to_its_duration() {
        let clock = Arc::new(ManualClock::default());
        let env = Env { clock: clock.clone(), ..Env::real() };
        let sampler = Sampler::default();
        let second = Duration::from_secs(1);
        let count = |measurement: u32, version: u64| {
            let clock = clock.clone();
            let env = &env;
            let sampler = &sampler;
            let read = move || {
                clock.advance(second);
                measurement
            };
            async move { sampler.measure_throttled(env, second, version, read).await }
        };
        assert_eq!(count(1, 1).await, Some(1));
        clock.advance(98 * second);
        assert_eq!(count(2, 2).await, Some(1));
        clock.advance(second);
        assert_eq!(count(3, 2).await, Some(3));
        clock.advance(1000 * second);
        assert_eq!(count(4, 2).await, Some(3), "the data has not changed");
    }
}
