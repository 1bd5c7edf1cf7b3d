//! Network faults, and the [outages](crate::simulation::records::outages) that these and other faults cause.

use std::time::Duration;

use super::{Connections, SimulatedCluster};
use crate::simulation::faults::cuts::Cuts;
use crate::simulation::records::outages::{Impairment, Outages, has_majorities};

/// For this long after a fault, nodes may not have noticed its end. It covers the peer timeout and the next exchange of
/// status messages.
const AFTERMATH: Duration = Duration::from_secs(4);

impl SimulatedCluster {
    pub(crate) fn outages(&self) -> &Outages {
        &self.outages
    }

    pub(crate) fn connections(&self) -> &Connections {
        &self.connections
    }

    pub(crate) fn cuts(&self) -> &Cuts {
        &self.cuts
    }

    pub(crate) fn end_impairment(&self, impairment: Impairment) {
        self.outages.end(self.simulation.now(), |other| other == impairment);
    }

    /// Drops all messages from `from` to `to`, which counts as an impairment of `to`.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.outages.begin(Impairment::Links(to));
        self.network.cut(self.peer(from), self.peer(to));
    }

    /// Ends all network faults.
    pub(crate) fn heal_links(&self) {
        self.network.heal();
        let is_link = |impairment| matches!(impairment, Impairment::Network | Impairment::Links(_));
        self.outages.end(self.simulation.now(), is_link);
    }

    /// Whether faults can have kept a node from reaching a quorum at any time since `since`.
    pub(crate) fn is_in_outage(&self, index: usize, since: Duration) -> bool {
        let since = since.saturating_sub(AFTERMATH);
        let is_healthy = |node| self.is_up(node) && !self.is_rejected(node) && !self.outages.has_impaired(node, since);
        let Some(layouts) = self.layouts(index).filter(|_| is_healthy(index)) else {
            return true;
        };
        !has_majorities(&layouts.knowledge(), |id| self.index_of(id).is_some_and(is_healthy))
    }
}
