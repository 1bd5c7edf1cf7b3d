//! The only clock of the workloads. They observe real processes from outside, so it uses real time.

use std::time::{Duration, Instant, SystemTime};

use time::OffsetDateTime;

/// Measures time since the start of a run.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    /// Starts the clock.
    #[expect(clippy::disallowed_methods, reason = "workloads measure real processes in real time")]
    pub fn start() -> Self {
        Clock { start: Instant::now() }
    }

    /// The time since the start.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// The time since the start in nanoseconds, which is the unit of histories.
    pub fn nanoseconds(&self) -> u64 {
        u64::try_from(self.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// The date, for signatures.
#[expect(clippy::disallowed_methods, reason = "signatures carry the real date")]
pub fn date() -> OffsetDateTime {
    OffsetDateTime::from(SystemTime::now())
}
