//! Registers numbers that were just looked up.

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

/// See the module.
pub(super) struct Gauges<'a>(pub(super) &'a mut Registry);

/// What labels are.
pub(super) trait Labels: EncodeLabelSet + Clone + Debug + Hash + Eq + Send + Sync + 'static {}

impl<L: EncodeLabelSet + Clone + Debug + Hash + Eq + Send + Sync + 'static> Labels for L {}

impl Gauges<'_> {
    /// A number.
    pub(super) fn one(&mut self, name: &str, help: &str, value: u64) {
        self.0.register(name, help, ConstGauge::new(value));
    }

    /// A number that is left out while it is not known.
    pub(super) fn known(&mut self, name: &str, help: &str, value: Option<u64>) {
        if let Some(value) = value {
            self.one(name, help, value);
        }
    }

    /// What only grows, as long as the process lives; `_total` is added to the name.
    pub(super) fn total(&mut self, name: &str, help: &str, value: u64) {
        self.0.register(name, help, ConstCounter::new(value));
    }

    /// A number for each of some things.
    pub(super) fn each<L: Labels>(&mut self, name: &str, help: &str, values: impl IntoIterator<Item = (L, u64)>) {
        let family = Family::<L, Gauge>::default();
        for (labels, value) in values {
            let value = i64::try_from(value).unwrap_or(i64::MAX);
            family.get_or_create(&labels).set(value);
        }
        self.0.register(name, help, family);
    }

    /// A time for each of some things.
    pub(super) fn each_time<L: Labels>(&mut self, name: &str, help: &str, values: impl IntoIterator<Item = (L, f64)>) {
        let family = Family::<L, Gauge<f64, AtomicU64>>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).set(value);
        }
        self.0.register(name, help, family);
    }

    /// What only grows, for each of some things; `_total` is added to the name.
    pub(super) fn each_total<L: Labels>(&mut self, name: &str, help: &str, values: impl IntoIterator<Item = (L, u64)>) {
        let family = Family::<L, Counter>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).inc_by(value);
        }
        self.0.register(name, help, family);
    }
}
