//! The process, under the names that Prometheus' own clients use.

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

/// Fields of `/proc/self/stat` after the name of the program, counted from 0.
const USER_TICKS: usize = 11;
const SYSTEM_TICKS: usize = 12;
const RESIDENT_PAGES: usize = 21;

/// Nothing where the system does not say.
pub(super) fn registry() -> Registry {
    let mut registry = Registry::with_prefix("process");
    if let Some((seconds, bytes)) = std::fs::read_to_string("/proc/self/stat")
        .ok()
        .and_then(|stat| used(&stat))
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
    if let Some(most) = getrlimit(Resource::Nofile).current {
        registry.register(
            "max_fds",
            "Maximum number of open file descriptors",
            ConstGauge::new(most),
        );
    }
    registry
}

/// Seconds of processors, and bytes of memory.
fn used(stat: &str) -> Option<(f64, u64)> {
    // The name may have spaces and parentheses in it.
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
    fn a_process_with_an_odd_name_is_understood() {
        let fields: Vec<String> = (3..=24).map(|field| field.to_string()).collect();
        let stat = format!("7 (a) b) {}", fields.join(" "));
        let expected = (29.0 / clock_ticks_per_second() as f64, 24 * page_size() as u64);
        assert_eq!(used(&stat), Some(expected));
    }
}
