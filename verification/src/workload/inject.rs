//! The implementation of each fault. After a fault, every process serves again.
//!
//! A *layout* assigns partitions to nodes, and a *transition* lasts until the data has moved to a new one
//! (docs/design/layouts.md).

use std::time::Duration;

use fastrand::Rng;

use super::nemesis::{Fault, FaultLog};
use super::operator::Operator;
use crate::clock::Clock;
use crate::cluster::{Cluster, ClusterError, Flow};

/// A network fault lasts this many times as long as a process outage, because nodes need two seconds to detect it.
const LINK_OUTAGE_FACTOR: u32 = 6;
/// The time in which nodes report the lengths of their commit logs to each other, before one restarts with an older
/// log.
const STATUS_EXCHANGE_TIME: Duration = Duration::from_millis(2_500);
/// The time allowed for a node to detect a problem with its data or its clock.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The time allowed for a node to resume serving automatically once its disk has free space.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum large clock skew.
const SKEW_MS_MAX: i64 = 60_000;
/// The maximum small clock skew, which nodes need not detect.
const SLIGHT_SKEW_MS_MAX: i64 = 6_000;
/// A node must detect this much skew. The default limit is 10 s.
const SKEW_DETECTED_MS: i64 = 15_000;
/// The possible amounts of free space on a full disk.
const FREE_BYTES: [u64; 3] = [0, 100 << 20, 230 << 20];
const DELAY_MS_MAX: u64 = 300;
/// The number of layouts that a paused node misses.
const LAYOUTS_MISSED: u32 = 2;
/// The longest wait for those layouts.
const LAYOUT_WAIT_MAX: Duration = Duration::from_secs(15);

/// The injection of one fault into one process.
pub(super) struct Injection<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) member: usize,
    /// How long the process is down or paused.
    pub(super) outage: Duration,
    pub(super) operator: Option<&'a Operator>,
    pub(super) rng: &'a mut Rng,
    pub(super) injected: &'a mut FaultLog,
}

impl Injection<'_> {
    pub(super) async fn run(&mut self, fault: Fault) -> Result<(), ClusterError> {
        match fault {
            Fault::Kill => self.kill().await?,
            Fault::Pause => self.pause().await?,
            Fault::Oversleep => self.pause_during_layout_changes().await?,
            Fault::Cut => self.cut(Directions::Both).await,
            Fault::CutOneWay => self.cut(Directions::One).await,
            Fault::Delay => self.delay().await,
            Fault::Reset => self.reset().await,
            Fault::Skew => self.skew().await?,
            Fault::FullDisk => self.fill_disk().await?,
            Fault::OldCopy => self.restart_with_old_copy().await?,
            Fault::Replace => self.replace().await?,
            Fault::Exchange => self.cluster.switch_binary(self.member).await?,
            Fault::All => {}
        }
        self.cluster.wait_until_ready(self.member).await
    }

    async fn kill(&mut self) -> Result<(), ClusterError> {
        self.cluster.kill(self.member).await?;
        tokio::time::sleep(self.outage).await;
        self.cluster.restart_process(self.member)
    }

    async fn restart(&mut self) -> Result<(), ClusterError> {
        self.cluster.kill(self.member).await?;
        self.cluster.restart_process(self.member)
    }

    async fn pause(&mut self) -> Result<(), ClusterError> {
        self.cluster.pause(self.member)?;
        tokio::time::sleep(self.outage).await;
        self.cluster.resume(self.member)
    }

    /// Pauses the node during several layout changes. When it resumes, it acts on outdated layouts.
    async fn pause_during_layout_changes(&mut self) -> Result<(), ClusterError> {
        let Some(operator) = self.operator else { return Ok(()) };
        let clock = Clock::start();
        let before = operator.applied();
        self.cluster.pause(self.member)?;
        while operator.applied() < before + LAYOUTS_MISSED && clock.elapsed() < LAYOUT_WAIT_MAX {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        tokio::time::sleep(self.outage * LINK_OUTAGE_FACTOR).await;
        let missed = operator.applied() - before;
        self.cluster.resume(self.member)?;
        self.injected.count_effect("layouts missed while paused", missed.into());
        Ok(())
    }

    fn others(&self) -> Vec<usize> {
        (0..self.cluster.len()).filter(|other| *other != self.member).collect()
    }

    /// Cuts the node off from one peer, or from all.
    ///
    /// A cut from one peer is bypassed through a relay if it lasts long enough, which takes at least four seconds.
    async fn cut(&mut self, directions: Directions) {
        let mut others = self.others();
        if self.rng.bool() {
            self.rng.shuffle(&mut others);
            others.truncate(1);
        }
        let is_inbound = self.rng.bool();
        for other in others {
            if directions == Directions::Both || !is_inbound {
                self.cluster.set_flow(self.member, other, Flow::Stalled);
            }
            if directions == Directions::Both || is_inbound {
                self.cluster.set_flow(other, self.member, Flow::Stalled);
            }
        }
        tokio::time::sleep(self.outage * LINK_OUTAGE_FACTOR).await;
        self.cluster.open_links();
    }

    async fn delay(&mut self) {
        for other in self.others() {
            for (from, to) in [(self.member, other), (other, self.member)] {
                let delay = Duration::from_millis(self.rng.u64(0..=DELAY_MS_MAX));
                self.cluster.set_flow(from, to, Flow::Delayed(delay));
            }
        }
        tokio::time::sleep(self.outage * LINK_OUTAGE_FACTOR).await;
        self.cluster.open_links();
    }

    async fn reset(&mut self) {
        for _ in 0..self.rng.u8(1..=4) {
            self.cluster.reset_links(self.member);
            tokio::time::sleep(self.outage / 4).await;
        }
    }

    async fn skew(&mut self) -> Result<(), ClusterError> {
        let max_ms = if self.rng.bool() { SLIGHT_SKEW_MS_MAX } else { SKEW_MS_MAX };
        let ahead_ms = self.rng.i64(-max_ms..=max_ms);
        self.cluster.set_clock(self.member, ahead_ms);
        self.restart().await?;
        if ahead_ms.abs() < SKEW_DETECTED_MS {
            tokio::time::sleep(self.outage * LINK_OUTAGE_FACTOR).await;
        } else if self.reports_within(DETECTION_TIMEOUT, "clock").await {
            self.injected.count_effect("skewed clocks detected", 1);
        } else {
            let violation = format!("node {}: a clock skew of {ahead_ms} ms was not detected", self.member + 1);
            self.injected.violations.push(violation);
        }
        self.cluster.set_clock(self.member, 0);
        self.restart().await
    }

    async fn fill_disk(&mut self) -> Result<(), ClusterError> {
        let free_bytes = FREE_BYTES[self.rng.usize(0..FREE_BYTES.len())];
        self.cluster.fill_disk(self.member, free_bytes)?;
        tokio::time::sleep(self.outage * LINK_OUTAGE_FACTOR).await;
        self.cluster.empty_disk(self.member)?;
        if !self.serves_within(RECOVERY_TIMEOUT).await {
            // A store that could not write its index stays closed until a restart, and reports that.
            self.injected.count_effect("nodes restarted after their disk was full", 1);
            self.restart().await?;
        }
        Ok(())
    }

    async fn restart_with_old_copy(&mut self) -> Result<(), ClusterError> {
        if !self.make_outdated_copy().await? {
            return Ok(());
        }
        self.cluster.kill(self.member).await?;
        self.cluster.swap_in_copy(self.member)?;
        self.cluster.restart_process(self.member)?;
        if self.reports_within(DETECTION_TIMEOUT, "older copy").await {
            self.injected.count_effect("old copies rejected", 1);
        } else {
            let violation = format!("node {}: an older copy of its data was not rejected", self.member + 1);
            self.injected.violations.push(violation);
        }
        self.cluster.kill(self.member).await?;
        self.cluster.restore_data(self.member)?;
        self.cluster.restart_process(self.member)
    }

    /// Copies the node's data, then runs the node until its peers know of a newer state. Returns false if there was no
    /// space for the copy.
    async fn make_outdated_copy(&mut self) -> Result<bool, ClusterError> {
        self.cluster.kill(self.member).await?;
        let has_copy = self.cluster.save_copy(self.member)?;
        self.run_briefly().await?;
        if has_copy {
            // A node that stores no data may append only one log record per start, and the copy will also append one
            // when it starts. A second start therefore makes the real log longer than the copy's.
            self.cluster.kill(self.member).await?;
            self.run_briefly().await?;
        } else {
            self.injected.count_effect("copies skipped for lack of disk space", 1);
        }
        Ok(has_copy)
    }

    /// Starts the node, and gives it time to write and to report its state to its peers.
    async fn run_briefly(&mut self) -> Result<(), ClusterError> {
        self.cluster.restart_process(self.member)?;
        self.cluster.wait_until_ready(self.member).await?;
        tokio::time::sleep(STATUS_EXCHANGE_TIME).await;
        Ok(())
    }

    /// Replaces the node, unless a transition is in progress. A second loss before the first is repaired could lose
    /// data.
    async fn replace(&mut self) -> Result<(), ClusterError> {
        let Some(operator) = self.operator else { return Ok(()) };
        if operator.unfinished_transitions().await.is_some() {
            self.injected.count_effect("replacements deferred", 1);
            return Ok(());
        }
        if !self.make_outdated_copy().await? {
            return Ok(());
        }
        let replaced = self.cluster.replace(self.member).await?;
        operator.introduce(&replaced, self.member).await;
        self.cluster.wait_until_ready(self.member).await?;
        if operator.replace(&replaced, self.member, self.rng).await {
            self.injected.count_effect("nodes replaced by new ones", 1);
        } else {
            let violation = format!("node {} cannot be replaced by {}", replaced.old_id, replaced.new_id);
            self.injected.violations.push(violation);
        }
        self.injected.replaced.push(replaced);
        Ok(())
    }

    async fn serves_within(&self, timeout: Duration) -> bool {
        self.health_matches_within(timeout, |(is_serving, _)| *is_serving).await
    }

    /// Whether the node reports within `timeout` that it is not serving, for a reason that contains `word`.
    async fn reports_within(&self, timeout: Duration, word: &str) -> bool {
        self.health_matches_within(timeout, |(is_serving, reason)| !is_serving && reason.contains(word)).await
    }

    async fn health_matches_within(&self, timeout: Duration, is_match: impl Fn(&(bool, String)) -> bool) -> bool {
        let clock = Clock::start();
        while clock.elapsed() < timeout {
            if self.cluster.health(self.member).await.is_some_and(|health| is_match(&health)) {
                return true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        false
    }
}

/// In how many directions a link is cut.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Directions {
    Both,
    One,
}
