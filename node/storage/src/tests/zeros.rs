//! The zeros that are written ahead of the commit log, and the limit on the length of its segments.

use std::ops::Range;
use std::path::Path;

use super::put;
use super::subjects::{open_engine, small_config};
use super::workload::{Run, check, run_workload};
use crate::files::{Files, OpenFor};
use crate::memory::{LOSSES, Loss, SimDisk};
use crate::{OpenError, RowsConfig};

const SEGMENT: &str = "/log/00000001.log";

fn start(segment_bytes: u64) -> Run {
    let disk = SimDisk::new();
    let config = RowsConfig { segment_bytes, ..small_config() };
    let (engine, _) = open_engine(&disk, config).unwrap();
    Run::new(disk, engine, 1)
}

/// Commits one row, and returns the disk's steps for it.
fn commit(run: &mut Run, bytes: usize) -> Range<usize> {
    let before = run.disk.steps();
    let batch = vec![put(format!("key{}", run.applied.len()), vec![7; bytes])];
    run.applied.push((run.engine.apply(batch.clone()).unwrap(), batch));
    run.engine.write_step();
    run.record_acks();
    before..run.disk.steps()
}

/// The parts of files that these steps fill with zeros.
fn zeroed(disk: &SimDisk, steps: Range<usize>) -> Vec<Range<usize>> {
    let writes = disk.writes(steps).into_iter();
    let zeros = writes.filter(|(_, data)| !data.is_empty() && data.iter().all(|byte| *byte == 0));
    zeros.map(|(offset, data)| offset..offset + data.len()).collect()
}

#[test]
fn nearly_all_small_commits_overwrite_zeros() {
    let mut run = start(8 << 20);
    let mut zeros_end = 0;
    let mut first_writes = 0;
    for _ in 0..300 {
        let steps = commit(&mut run, 8 << 10);
        let (offset, group) = run.disk.writes(steps.clone()).remove(0);
        first_writes += usize::from(offset + group.len() > zeros_end);
        for zeros in zeroed(&run.disk, steps) {
            assert!(zeros.start >= offset + group.len(), "zeros never replace data");
            zeros_end = zeros.end;
        }
    }
    assert!(first_writes <= 6, "{first_writes}");
}

#[test]
fn large_commits_are_written_once_even_between_small_ones() {
    let mut run = start(8 << 20);
    for bytes in [200 << 10, 100, 100].repeat(5) {
        commit(&mut run, bytes);
    }
    assert!(zeroed(&run.disk, 0..run.disk.steps()).is_empty());
}

#[test]
fn workload_of_the_power_failure_tests_writes_zeros() {
    let run = run_workload(0, 400);
    assert!(zeroed(&run.disk, 0..run.disk.steps()).len() > 10);
}

#[test]
fn power_failure_while_zeros_are_written_loses_no_acknowledged_rows() {
    let mut run = start(16 << 10);
    let commits: Vec<Range<usize>> = (0..20).map(|_| commit(&mut run, 700)).collect();
    let with_zeros = commits.into_iter().filter(|steps| !zeroed(&run.disk, steps.clone()).is_empty());
    let with_zeros: Vec<Range<usize>> = with_zeros.collect();
    assert!(with_zeros.len() >= 3);
    for steps in with_zeros.into_iter().flatten() {
        for (seed, loss) in (0..).zip(LOSSES.repeat(4)) {
            let crashed_disk = run.disk.after_power_cut(steps, loss, seed);
            let context = format!("{steps} steps, {loss:?}, seed {seed}");
            check(&run, &crashed_disk, run.acknowledged(steps), &context);
        }
    }
}

/// A disk that drops an overwrite leaves the zeros in place of the commit.
#[test]
fn commit_that_reverts_to_zeros_prevents_a_start() {
    let mut run = start(64 << 10);
    let commits: Vec<Range<usize>> = (0..8).map(|_| commit(&mut run, 700)).collect();
    assert!(!zeroed(&run.disk, 0..commits[4].start).is_empty());
    for steps in &commits[4..] {
        let (offset, group) = run.disk.writes(steps.clone()).remove(0);
        let damaged_disk = run.disk.after_power_cut(run.disk.steps(), Loss::Nothing, 1);
        let file = damaged_disk.open(Path::new(SEGMENT), OpenFor::Write).unwrap();
        file.write_at(offset as u64, &vec![0; group.len()]).unwrap();
        let result = open_engine(&damaged_disk, small_config()).map(drop);
        assert!(matches!(result, Err(OpenError::Damaged { .. })), "{result:?}");
    }
}

#[test]
fn segment_length_outside_its_range_is_rejected_before_anything_is_written() {
    for segment_bytes in [0, (1 << 30) + 1, u64::MAX] {
        let disk = SimDisk::new();
        let config = RowsConfig { segment_bytes, ..small_config() };
        let error = open_engine(&disk, config).map(drop).unwrap_err();
        assert!(error.to_string().contains("1 GiB"), "{error}");
        assert_eq!(disk.steps(), 0);
    }
    start(1 << 30);
}
