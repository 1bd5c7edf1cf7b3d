//! The released names of methods of [`Membership`] that have since been renamed.

use std::sync::Arc;
use std::time::Duration;

use trellis_link::{PeerId, Service};

use super::{Contact, KnownPeer, Membership};

#[doc(hidden)]
impl Membership {
    pub fn known(&self) -> Vec<KnownPeer> {
        self.known_peers()
    }

    pub fn unheard(&self, peer: PeerId) -> Option<Duration> {
        self.time_since_seen(peer)
    }

    pub fn mine(&self) -> Contact {
        self.own_contact()
    }

    pub fn double(&self) -> Option<Contact> {
        self.duplicate()
    }

    pub fn reception(self: &Arc<Self>, inner: Arc<dyn Service>) -> Arc<dyn Service> {
        self.wrap_service(inner)
    }
}
