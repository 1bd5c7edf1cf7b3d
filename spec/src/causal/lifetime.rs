//! The lifetime of the marker of a range poll (model-checked as claim `markers`).
//!
//! A purged deletion leaves no row, so a poll cannot report it. A marker therefore has a *date*, which its node reads
//! before it examines the range. A deletion that the marker does not cover reached a quorum after that date, so its
//! tombstone is kept for almost the tombstone age from then on. The marker expires before that period can have ended.
//!
//! A poll without changes *renews* an ageing marker, and ends early if that is necessary to renew it in time.

use crate::flaw::{Flaw, Rules};

/// Clock skew applies three times: to the nodes that date the marker and the tombstone, and to the one that checks the
/// marker. It does not apply to the purge, which waits for the clocks of a majority.
const SKEWS: u64 = 3;
/// A tombstone is dated before it is sent. It may take this fraction of the tombstone age to reach a quorum.
const DELAY_DIVISOR: u64 = 8;
/// A marker is renewed after this fraction of its lifetime, so that a client that goes offline has nearly all of it left.
const RENEWAL_DIVISOR: u64 = 16;

/// The periods that determine how long a marker is valid, in milliseconds.
///
/// A marker without a date has the date `None`. It never expires, and gets a date from its next poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkerLifetime {
    /// The age at which a tombstone can be purged.
    pub tombstone_age_ms: u64,
    /// The maximum clock skew.
    pub skew_ms: u64,
}

impl MarkerLifetime {
    /// Whether a poll must be rejected, because a deletion since this date may have been purged. The time must be read
    /// after the range.
    pub fn has_expired<R: Rules>(self, date_ms: Option<u64>, now_ms: u64) -> bool {
        let is_too_old = |date_ms| age_ms(date_ms, now_ms) > self.length_ms::<R>();
        date_ms.is_some_and(is_too_old) && !R::has_flaw(Flaw::ExpiredMarkerAccepted)
    }

    /// Whether a poll without changes must return a new marker.
    pub fn needs_renewal<R: Rules>(self, date_ms: Option<u64>, now_ms: u64) -> bool {
        let is_ageing = |date_ms| age_ms(date_ms, now_ms) > self.length_ms::<R>() / RENEWAL_DIVISOR;
        date_ms.is_none_or(is_ageing) && !R::has_flaw(Flaw::IdleMarkerNotRenewed)
    }

    /// How long a poll that starts now may wait, if there is a limit. That is half of the marker's remaining lifetime,
    /// so that both this marker and its successor are valid at the end.
    pub fn wait_max_ms<R: Rules>(self, date_ms: Option<u64>, now_ms: u64) -> Option<u64> {
        let date_ms = date_ms.filter(|_| !R::has_flaw(Flaw::PollOutlastsMarker))?;
        Some(self.length_ms::<R>().saturating_sub(age_ms(date_ms, now_ms)) / 2)
    }

    fn length_ms<R: Rules>(self) -> u64 {
        let skew_ms = if R::has_flaw(Flaw::MarkerExpiryIgnoresSkew) { 0 } else { self.skew_ms.saturating_mul(SKEWS) };
        let delay_ms =
            if R::has_flaw(Flaw::MarkerExpiryIgnoresDelay) { 0 } else { self.tombstone_age_ms / DELAY_DIVISOR };
        self.tombstone_age_ms.saturating_sub(skew_ms).saturating_sub(delay_ms)
    }
}

/// A date in the future counts too, because a marker from a clock that has since been set back would otherwise not expire.
fn age_ms(date_ms: u64, now_ms: u64) -> u64 {
    now_ms.abs_diff(date_ms)
}
