//! A stub coordinator that counts redundancy assessments.

use std::collections::BTreeSet;

use trellis_spec::layout::LayoutVersion;

use crate::env::{Env, env};
use crate::sync::{AtomicU64, Ordering};

pub(crate) struct Coordinator {
    pub(crate) env: Env,
    assessments: AtomicU64,
}

pub(crate) type PossibleHolders = ();

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Redundancy {
    pub(crate) layout: LayoutVersion,
}

impl Coordinator {
    pub(crate) fn new() -> Self {
        Coordinator { env: env(), assessments: AtomicU64::new(0) }
    }

    /// The number of assessments so far.
    pub(crate) fn assessments(&self) -> u64 {
        self.assessments.load(Ordering::SeqCst)
    }

    /// The stub also acts as its own `Layouts`, with a single layout.
    pub(crate) fn layouts(&self) -> &Self {
        self
    }

    pub(crate) fn now(&self) -> &Self {
        self
    }

    pub(crate) fn newest(&self) -> LayoutVersion {
        LayoutVersion(1)
    }
}

pub(crate) fn possible_holders(_: &Coordinator, _: &Redundancy) -> std::future::Ready<BTreeSet<PossibleHolders>> {
    std::future::ready(BTreeSet::new())
}

pub(crate) fn survey_redundancy(coordinator: &Coordinator) -> std::future::Ready<Redundancy> {
    coordinator.assessments.fetch_add(1, Ordering::SeqCst);
    std::future::ready(Redundancy { layout: coordinator.newest() })
}
