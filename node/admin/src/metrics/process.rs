//! Process metrics, under the names that the official Prometheus client libraries use.

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

/// Zero-based indexes of the fields that follow the command name in `/proc/self/stat`.
const USER_TICKS: usize = 11;
const SYSTEM_TICKS: usize = 12;
const RESIDENT_PAGES: usize = 21;

/// Reads the process metrics. Those that the operating system does not report are omitted.
pub(super) fn registry() -> Registry {
    let mut registry = Registry::with_prefix("process");
    if let Some((seconds, bytes)) = std::fs::read_to_string("/proc/self/stat")
        .ok()
        .and_then(|stat| parse_usage(&stat))
    {
        registry.register(
            "cpu_seconds",
            "Total user and system CPU time",
            ConstCounter::new(seconds),
        );
        registry.register("resident_memory_bytes", "Resident memory size", ConstGauge::new(bytes));
    }
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        registry.register(
            "open_fds",
            "Number of open file descriptors",
            ConstGauge::new(open.count() as u64),
        );
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        registry.register(
            "max_fds",
            "Maximum number of open file descriptors",
            ConstGauge::new(limit),
        );
    }
    registry
}

/// Parses `/proc/self/stat` into CPU time in seconds and resident memory in bytes.
fn parse_usage(stat: &str) -> Option<(f64, u64)> {
    // The command name can contain spaces and parentheses.
    let (_, fields) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = fields.split(' ').collect();
    let number = |field: usize| fields.get(field)?.parse::<u64>().ok();
    let ticks = number(USER_TICKS)? + number(SYSTEM_TICKS)?;
    let seconds = ticks as f64 / clock_ticks_per_second() as f64;
    Some((seconds, number(RESIDENT_PAGES)? * page_size() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_name_with_spaces_and_parentheses_is_parsed() {
        let fields: Vec<String> = (3..=24).map(|field| field.to_string()).collect();
        let stat = format!("7 (a) b) {}", fields.join(" "));
        let expected = (29.0 / clock_ticks_per_second() as f64, 24 * page_size() as u64);
        assert_eq!(parse_usage(&stat), Some(expected));
    }
}
