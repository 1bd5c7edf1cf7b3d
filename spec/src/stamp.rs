//! Stamps: the total order of a register's values.
//!
//! A stamp is both a version number and a ballot, and is never used for two attempts. Its first component increases
//! within a process, and its second component is unique to each process start. A stamp orders operations, and must not
//! be displayed as a time.

use serde::{Deserialize, Serialize};

/// The ID of one run of a node's process, chosen at random at every start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

/// The ID of the S3 operation that wrote a value. It is preserved when the value is accepted again under a higher
/// ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OpId(pub [u8; 16]);

/// A version number and ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// The issuing node's clock in microseconds, raised above every stamp that the node had seen.
    pub time: u64,
    /// The issuing process, which breaks ties.
    pub by: Incarnation,
}

impl Stamp {
    /// A stamp below every issued stamp.
    pub const ZERO: Stamp = Stamp { time: 0, by: Incarnation(0) };

    /// The stamp with this time and issuer.
    pub const fn new(time: u64, by: u64) -> Self {
        Stamp { time, by: Incarnation(by) }
    }
}

/// Issues the stamps of one process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Issuer {
    incarnation: Incarnation,
    last: u64,
}

impl Issuer {
    /// Creates the issuer of a newly started process.
    pub const fn new(incarnation: Incarnation) -> Self {
        Issuer { incarnation, last: 0 }
    }

    /// Issues a globally unique stamp that is greater than `above` and than every stamp issued or observed so far.
    pub fn issue(&mut self, clock_us: u64, above: Stamp) -> Stamp {
        self.observe(above);
        self.last = self.last.max(clock_us).saturating_add(1);
        Stamp { time: self.last, by: self.incarnation }
    }

    /// The process for which the stamps are issued.
    pub const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The time of the last stamp that was issued or observed.
    pub const fn last_us(&self) -> u64 {
        self.last
    }

    /// Records a stamp from a message, so that later stamps are greater.
    pub fn observe(&mut self, seen: Stamp) {
        self.last = self.last.max(seen.time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_of_one_issuer_increase_even_if_the_clock_goes_back() {
        let mut issuer = Issuer::new(Incarnation(7));
        let first = issuer.issue(1000, Stamp::ZERO);
        let second = issuer.issue(3, Stamp::ZERO);
        let third = issuer.issue(3, Stamp::new(5000, 9));
        assert!(first < second && second < third && third > Stamp::new(5000, 9));
    }
}
