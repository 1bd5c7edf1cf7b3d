//! The space that the [cleaner](super::clean) reclaims on a full disk. The status reports the same figures.
//!
//! Only the oldest segment can be removed, so reaching the garbage of a segment means copying the live rows of all
//! older ones. A *pass* starts when the log has enough garbage to justify that, and ends with the segment after which
//! little garbage remains. Copies create no [garbage](Segment::garbage), so one pass never causes another.
//!
//! A pass only decides when cleaning starts. It never relaxes the conditions for removing a segment.

use std::sync::Arc;
use std::time::Duration;

use super::{Engine, WriteAdmission};
use crate::log::{Segment, reserve_step};

/// A pass may copy this many bytes for each byte of garbage. A segment's worth of garbage justifies any pass, because
/// deletes could otherwise use up the reserve before a large log is compacted.
const COPIES_PER_GARBAGE_BYTE: u64 = 64;
/// No pass starts for less garbage than the segment length divided by this number.
const GARBAGE_MIN_FRACTION: u64 = 8;
/// The speed of compaction that estimates assume.
const ASSUMED_BYTES_PER_S: u64 = 32 << 20;
/// The preallocation steps that must be free, in addition to a segment's live rows, before the first row is copied.
pub(super) const START_MARGIN_STEPS: u64 = 3;
/// The margin for the remaining rows. It is smaller, because a partly copied segment uses space and frees none.
pub(super) const FINISH_MARGIN_STEPS: u64 = 1;

impl Engine {
    /// The bytes that the current pass frees with each segment, and the estimated time until then.
    pub(crate) fn reclaimable(&self) -> Vec<(Duration, u64)> {
        let Ok(free) = self.free_bytes() else {
            return Vec::new();
        };
        // An idle store has not noticed if blocks or other files have filled its disk.
        self.update_admission(&mut self.table.lock(), free);
        self.to_clean.notify_one();
        let segments = self.log.segments();
        let can_start = |oldest: &Arc<Segment>| oldest.live() == 0 || self.can_copy(oldest, free, START_MARGIN_STEPS);
        if !segments.first().is_some_and(can_start) {
            return Vec::new();
        }
        let last = self.plan_pass(&segments);
        let mut read_bytes = 0;
        let estimate = |segment: &Arc<Segment>| {
            read_bytes += segment.used();
            let seconds = read_bytes.div_ceil(ASSUMED_BYTES_PER_S);
            (Duration::from_secs(seconds), segment.garbage())
        };
        let included = segments.iter().filter(|segment| segment.header.segment <= last);
        included.map(estimate).collect()
    }

    /// Starts or extends a pass if one is due, and returns the number of its last segment. A pass continues after
    /// writes have resumed, because they would otherwise fill the disk again after every segment.
    pub(super) fn plan_pass(&self, segments: &[Arc<Segment>]) -> u64 {
        let mut table = self.table.lock();
        let segment_bytes = self.config.log_segment_bytes();
        let worthwhile_bytes = match table.admission {
            WriteAdmission::Everything => return table.pass_end,
            WriteAdmission::Nothing if table.fault.is_some() => return table.pass_end,
            // No further garbage can be expected.
            WriteAdmission::Nothing => 0,
            WriteAdmission::Upkeep => {
                segments.iter().map(|segment| segment.live()).sum::<u64>() / COPIES_PER_GARBAGE_BYTE
            }
        };
        let threshold = worthwhile_bytes.clamp(segment_bytes.div_ceil(GARBAGE_MIN_FRACTION), segment_bytes);
        // Rows that are appended but not yet indexed look like garbage.
        let unindexed = if table.is_stalled { 0 } else { table.dirty.unindexed_bytes() as u64 };
        let mut garbage = 0;
        let mut last = 0;
        for segment in segments.iter().rev() {
            garbage += segment.garbage();
            if garbage > unindexed + threshold / 2 {
                last = segment.header.segment.max(last);
            }
        }
        if garbage >= unindexed + threshold {
            table.pass_end = table.pass_end.max(last);
        }
        table.pass_end
    }

    /// Whether there is space to copy rows of this segment. The cleaner uses the last free space only if all of the
    /// rows fit, because removing the segment then returns that space.
    pub(super) fn can_copy(&self, segment: &Segment, free: u64, margin_steps: u64) -> bool {
        let margin = margin_steps * reserve_step(self.config.log_segment_bytes());
        free >= self.config.cleaning_free_bytes().min(segment.live() + margin)
    }

    /// Ends the newest segment early if the free space would soon be too small for a restart, which rewrites it.
    pub(super) fn keep_restart_possible(&self, free: u64) {
        let step = reserve_step(self.config.log_segment_bytes());
        if free < self.config.cleaning_free_bytes()
            && let Some(newest) = self.log.segments().pop()
            && newest.used() >= free.saturating_sub(2 * step).max(step / 2)
        {
            self.tail.lock().end_segment(newest.header.segment);
        }
    }
}
