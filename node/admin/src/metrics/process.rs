//! Process metrics, under the names that the official Prometheus client libraries use.

use procfs_core::FromRead;
use procfs_core::process::Stat;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

/// Reads the process metrics. Those that the operating system does not report are omitted.
pub(super) fn registry() -> Registry {
    let mut registry = Registry::with_prefix("process");
    if let Ok(stat) = Stat::from_file("/proc/self/stat") {
        let seconds = (stat.utime + stat.stime) as f64 / clock_ticks_per_second() as f64;
        let bytes = stat.rss * page_size() as u64;
        registry.register("cpu_seconds", "Total user and system CPU time", ConstCounter::new(seconds));
        registry.register("resident_memory_bytes", "Resident memory size", ConstGauge::new(bytes));
    }
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        registry.register("open_fds", "Number of open file descriptors", ConstGauge::new(open.count() as u64));
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        registry.register("max_fds", "Maximum number of open file descriptors", ConstGauge::new(limit));
    }
    registry
}
