//! The validity of cached keys, policies and buckets (model-checked as claim `caches`).
//!
//! A cached value authorises requests for one *lifetime* after the start of the reads from which it was built. A
//! revocation therefore applies to every request that starts a lifetime later.
//!
//! Those reads are sequential, because each supplies the address of the next. Once the value has expired, its
//! *revalidation* reads the same rows concurrently, and renews the value if none has changed. A request that changes
//! nothing may use the expired value meanwhile, but its response is withheld until the revalidation has succeeded.

use core::time::Duration;

use crate::flaw::{Flaw, Rules};

/// The validity of one cached value. Times are those of a monotonic clock that includes suspends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Validity {
    read_at: Duration,
    revalidation: Revalidation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Revalidation {
    Possible,
    Started(Duration),
    /// The rows of the value are unknown, or a revalidation has failed.
    Impossible,
}

/// What a request must do to use a cached value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Nothing, because the value is valid.
    Valid,
    /// Start a revalidation, and depend on its result.
    Revalidate,
    /// Depend on the result of the revalidation in progress.
    Join,
    /// Ignore the value, and look it up again.
    LookUp,
}

impl Validity {
    /// The validity of a value whose reads started at `read_at`.
    pub fn new(read_at: Duration, has_known_rows: bool) -> Self {
        let revalidation = if has_known_rows { Revalidation::Possible } else { Revalidation::Impossible };
        Validity { read_at, revalidation }
    }

    /// The time since the start of the reads that last confirmed the value.
    pub fn age(self, now: Duration) -> Duration {
        now.saturating_sub(self.read_at)
    }

    /// Decides how a request uses the value, and records the start of a revalidation.
    pub fn on_use<R: Rules>(&mut self, now: Duration, lifetime: Duration) -> Use {
        let is_recent = |started| now.saturating_sub(started) < lifetime || R::has_flaw(Flaw::OldRevalidationJoined);
        match self.revalidation {
            _ if self.age(now) < lifetime => Use::Valid,
            Revalidation::Possible => {
                self.revalidation = Revalidation::Started(now);
                Use::Revalidate
            }
            Revalidation::Started(started) if is_recent(started) => Use::Join,
            Revalidation::Started(_) | Revalidation::Impossible => Use::LookUp,
        }
    }

    /// Records the end of the revalidation that began at `started`. Returns whether it has confirmed the value.
    pub fn on_revalidated<R: Rules>(&mut self, started: Duration, now: Duration, is_unchanged: bool) -> bool {
        // Otherwise this value has replaced the one that was revalidated.
        if self.revalidation != Revalidation::Started(started) {
            return false;
        }
        let is_confirmed = is_unchanged || R::has_flaw(Flaw::ChangedRowsConfirmValue);
        *self = match is_confirmed {
            true if R::has_flaw(Flaw::RenewedFromEndOfReads) => Validity::new(now, true),
            true => Validity::new(started, true),
            false => Validity::new(self.read_at, false),
        };
        is_confirmed
    }
}

/// Whether the response of a request that has used an expired value waits for the revalidation.
pub fn withholds_response<R: Rules>() -> bool {
    !R::has_flaw(Flaw::RespondsBeforeConfirmation)
}
