//! The released names of methods of [`Membership`] that have since been renamed.

use std::sync::Arc;
use std::time::Duration;

use trellis_link::{PeerId, Service};

use super::{Contact, KnownPeer, Membership};

impl Membership {
    #[doc(hidden)]
    pub fn known(&self) -> Vec<KnownPeer> {
        self.known_peers()
    }

    #[doc(hidden)]
    pub fn unheard(&self, peer: PeerId) -> Option<Duration> {
        self.time_since_seen(peer)
    }

    #[doc(hidden)]
    pub fn mine(&self) -> Contact {
        self.own_contact()
    }

    #[doc(hidden)]
    pub fn double(&self) -> Option<Contact> {
        self.duplicate()
    }

    #[doc(hidden)]
    pub fn reception(self: &Arc<Self>, inner: Arc<dyn Service>) -> Arc<dyn Service> {
        self.wrap_service(inner)
    }
}
