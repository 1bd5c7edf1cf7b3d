//! The addresses at which peers observe this node.

use std::net::{IpAddr, SocketAddr};

/// The kinds of addresses, most widely reachable first. A node has one current address of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    PublicV4,
    PublicV6,
    PrivateV4,
    PrivateV6,
    Loopback,
}

impl Kind {
    fn of(ip: IpAddr) -> Self {
        match ip {
            _ if ip.is_loopback() => Kind::Loopback,
            IpAddr::V4(ip) => {
                // 100.64.0.0/10 is used by carrier-grade NAT and by VPNs.
                let is_shared = matches!(ip.octets(), [100, 64..=127, _, _]);
                if ip.is_private() || ip.is_link_local() || is_shared { Kind::PrivateV4 } else { Kind::PublicV4 }
            }
            IpAddr::V6(ip) if ip.is_unique_local() || ip.is_unicast_link_local() => Kind::PrivateV6,
            IpAddr::V6(_) => Kind::PublicV6,
        }
    }
}

/// Whether an address is valid on the Internet. A peer that observes such an address is at another site.
pub fn is_public(ip: IpAddr) -> bool {
    matches!(Kind::of(ip), Kind::PublicV4 | Kind::PublicV6)
}

/// Replaces the address of the same kind. A loopback address is kept only while there is no other.
pub(super) fn update(observed: &mut Vec<SocketAddr>, new: SocketAddr) {
    observed.retain(|address| address.port() == new.port() && Kind::of(address.ip()) != Kind::of(new.ip()));
    observed.push(new);
    observed.sort_by_key(|address| Kind::of(address.ip()));
    if observed.len() > 1 {
        observed.retain(|address| !address.ip().is_loopback());
    }
}
