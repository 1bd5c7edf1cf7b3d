//! Time that passes while the machine is suspended.
//!
//! `CLOCK_BOOTTIME` includes a suspend that the kernel knows of. A virtual machine that its host paused may see only
//! that its wall clock is set forward. That cannot be distinguished from the correction of a slow clock, so every
//! forward step counts as elapsed time. A backward step is ignored.

use std::time::Duration;

use trellis_locks::Mutex;

/// The two clocks are not read at the same instant, so smaller changes of their difference are noise.
const NOISE_US: i128 = 100_000;

/// Adds the forward steps of the wall clock to the time since boot.
#[derive(Default)]
pub(crate) struct ClockSteps(Mutex<Steps>);

#[derive(Default)]
struct Steps {
    /// The wall time minus the time since boot, as of the last step. Slewing affects both clocks, and does not change
    /// it.
    offset_us: Option<i128>,
    forward: Duration,
}

impl ClockSteps {
    /// The time since boot, plus all forward steps so far. `read` returns the time since boot and the wall time in
    /// microseconds. It runs under the lock, so the result never decreases.
    pub(crate) fn elapsed(&self, read: impl FnOnce() -> (Duration, u64)) -> Duration {
        let mut steps = self.0.lock();
        let (since_boot, wall_us) = read();
        let offset_us = i128::from(wall_us) - since_boot.as_micros().cast_signed();
        let step_us = offset_us - *steps.offset_us.get_or_insert(offset_us);
        if step_us.abs() > NOISE_US {
            steps.offset_us = Some(offset_us);
            steps.forward += Duration::from_micros(u64::try_from(step_us).unwrap_or(0));
        }
        since_boot + steps.forward
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspends_and_forward_steps_count_once_and_backward_steps_never() {
        let steps = ClockSteps::default();
        let elapsed_ms =
            |boot_ms, wall_ms: u64| steps.elapsed(|| (Duration::from_millis(boot_ms), wall_ms * 1000)).as_millis();
        assert_eq!(elapsed_ms(1_000, 500_000), 1_000);
        assert_eq!(elapsed_ms(2_000, 501_050), 2_000, "noise");
        assert_eq!(elapsed_ms(62_000, 561_000), 62_000, "a suspend advances both clocks");
        assert_eq!(elapsed_ms(63_000, 662_000), 163_000, "a paused virtual machine");
        assert_eq!(elapsed_ms(64_000, 663_000), 164_000);
        assert_eq!(elapsed_ms(65_000, 4_000), 165_000, "the wall clock was set back");
        assert_eq!(elapsed_ms(66_000, 15_000), 176_000, "a pause after that");
    }
}
