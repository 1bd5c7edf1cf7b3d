//! The status of a single node whose clock has jumped, and `trellis node confirm-date`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use trellis_env::{Boxed, Clock, Env};
use trellis_server::dev::{DevCluster, DevOptions};
use trellis_server::node::Settings;

use super::support::{fails, json, ok, start_dev, text, trellis};

/// Noon on 1 January 2030, 2035 and 2027.
const NOON_US: [u64; 3] = [1_893_499_200_000_000, 2_051_265_600_000_000, 1_798_804_800_000_000];

/// A clock whose date the test sets.
struct SettableClock {
    real: Arc<dyn Clock>,
    origin_us: AtomicU64,
}

impl Clock for SettableClock {
    fn wall_us(&self) -> u64 {
        self.origin_us.load(Ordering::SeqCst) + u64::try_from(self.real.monotonic().as_micros()).unwrap()
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Boxed<'static, ()> {
        self.real.sleep(duration)
    }
}

#[test]
fn jump_is_reported_until_the_clock_is_corrected_or_confirmed() {
    let home = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _runtime_guard = runtime.enter();
    let real = Env::real();
    let clock = Arc::new(SettableClock { real: real.clock.clone(), origin_us: AtomicU64::new(NOON_US[0]) });
    let env = Env { clock: clock.clone(), ..real };
    let options = DevOptions {
        nodes: None,
        partitions: None,
        data: home.path().to_owned(),
        s3: "127.0.0.1:0".parse().unwrap(),
        k2v: None,
        website: None,
        admin: None,
        tls: false,
    };
    let start = || runtime.block_on(DevCluster::start(&env, &options, &Settings::default()));
    let dev = start().unwrap();
    let data = text(home.path());
    let warnings = || json(&["status", "--json", "--data", data])["warnings"].to_string();
    let warnings_at = |noon_us| {
        clock.origin_us.store(noon_us, Ordering::SeqCst);
        warnings()
    };
    let confirm = |date| ["node", "confirm-date", date, "--data", data];

    let backward_warning = warnings_at(NOON_US[2]);
    assert!(
        backward_warning.contains("jumped back: it shows 2027-01-01 (UTC), but 2030-01-01 was expected"),
        "{backward_warning}"
    );
    assert!(!warnings_at(NOON_US[0]).contains("clock"));
    let forward_warning = warnings_at(NOON_US[1]);
    assert!(forward_warning.contains("jumped forward") && forward_warning.contains("72 remain"), "{forward_warning}");

    assert!(fails(1, &confirm("today")).contains("YYYY-MM-DD"));
    assert!(fails(1, &confirm("2030-01-01")).contains("shows 2035-01-01 (UTC), not 2030-01-01"));
    assert!(warnings().contains("confirm-date"));
    ok(&confirm("2035-01-01"));
    assert!(!warnings().contains("clock"));
    runtime.block_on(dev.stop());

    clock.origin_us.store(NOON_US[0], Ordering::SeqCst);
    let dev = start().unwrap();
    let status = || String::from_utf8(trellis(&["status", "--data", data]).output().unwrap().stdout).unwrap();
    assert!(warnings().contains("has already recorded 2035-01-01"), "{}", warnings());
    assert!(status().contains("behind its recorded date"), "{}", status());
    ok(&confirm("2030-01-01"));
    assert!(status().contains("health   healthy"), "{}", status());
    runtime.block_on(dev.stop());
}

#[test]
fn node_of_a_cluster_rejects_a_confirmation() {
    let home = tempfile::tempdir().unwrap();
    let _dev = start_dev(home.path(), &["--nodes", "2", "--partitions", "16"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let now_s = runtime.block_on(async { Env::real().clock.wall_us() }) / 1_000_000;
    let now = time::OffsetDateTime::from_unix_timestamp(now_s.cast_signed()).unwrap();
    let today = now.date().to_string();
    let error = fails(1, &["node", "confirm-date", &today, "--data", text(home.path())]);
    assert!(error.contains("nothing to confirm"), "{error}");
}
