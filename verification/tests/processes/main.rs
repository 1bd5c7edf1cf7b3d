//! Tests with real `trellis` processes: full and lost disks, damaged logs, older formats and a third-party client. Also
//! tests of the workloads against a deliberately faulty store.

#![expect(clippy::unwrap_used, reason = "test helpers fail like tests")]

mod binary;
mod damaged_log;
mod disk_health;
mod faulty_store;
mod formats;
mod full_disk;
mod healing;
mod lost_disk;
mod namespace;
mod object_store;
mod workloads;
