//! Guesses the address at which other machines can reach this one, from the Linux routing tables.

use std::net::Ipv4Addr;

use procfs_core::FromBufRead;
use procfs_core::net::RouteEntries;

/// The kernel's lists of routes and of local addresses.
const ROUTES: &str = "/proc/net/route";
const ADDRESSES: &str = "/proc/net/fib_trie";
const IPV6_ADDRESSES: &str = "/proc/net/if_inet6";

/// The address of the interface with the default route. Failing that, the first address that is neither loopback nor
/// link-local.
pub fn own_address() -> Option<Ipv4Addr> {
    let routes = std::fs::read_to_string(ROUTES).unwrap_or_default();
    most_likely_address(&routes, &std::fs::read_to_string(ADDRESSES).ok()?)
}

/// Whether this machine has an IPv6 address that is neither loopback nor link-local.
pub fn has_ipv6_address() -> bool {
    lists_global_scope(&std::fs::read_to_string(IPV6_ADDRESSES).unwrap_or_default())
}

/// Whether `/proc/net/if_inet6` lists an address of global scope. Field 3 of each line is the scope.
fn lists_global_scope(table: &str) -> bool {
    table.lines().any(|line| line.split_whitespace().nth(3) == Some("00"))
}

fn most_likely_address(routes: &str, table: &str) -> Option<Ipv4Addr> {
    let local = addresses(table);
    let routes = RouteEntries::from_buf_read(routes.as_bytes()).map_or_else(|_| Vec::new(), |entries| entries.0);
    let default = routes.iter().find(|route| route.mask.is_unspecified());
    let is_on_default_interface = |address: &&Ipv4Addr| {
        let mut routes = routes.iter().filter(|route| !route.mask.is_unspecified());
        routes.any(|route| {
            let is_default_interface = default.is_some_and(|default| default.iface == route.iface);
            is_default_interface && **address & route.mask == route.destination
        })
    };
    local.iter().find(is_on_default_interface).or(local.first()).copied()
}

/// Extracts the local addresses from `/proc/net/fib_trie`, in which each address is followed by a line with its type.
fn addresses(table: &str) -> Vec<Ipv4Addr> {
    let lines = table.lines().zip(table.lines().skip(1));
    let local = lines.filter_map(|(address, kind)| {
        let address: Ipv4Addr = address.trim().strip_prefix("|-- ")?.parse().ok()?;
        kind.trim().starts_with("/32 host LOCAL").then_some(address)
    });
    local.filter(|address| !address.is_loopback() && !address.is_link_local()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIB_TRIE: &str = "\
Main:
  +-- 0.0.0.0/0 3 0 5
     |-- 0.0.0.0
        /0 universe UNICAST
Local:
     |-- 127.0.0.1
        /32 host LOCAL
     |-- 172.17.0.1
        /32 host LOCAL
     |-- 172.17.255.255
        /32 link BROADCAST
     |-- 192.168.1.5
        /32 host LOCAL
";

    #[test]
    fn loopback_and_link_local_ipv6_addresses_do_not_count() {
        let local =
            "00000000000000000000000000000001 01 80 10 80 lo\nfe800000000000000000000000000001 02 40 20 80 eth0\n";
        assert!(!lists_global_scope(local));
        assert!(lists_global_scope("20010db8000000000000000000000007 02 40 00 80 eth0\n"));
    }

    #[test]
    fn interface_with_the_default_route_is_preferred() {
        let routes = "\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth0\t00000000\t0101A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0
docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
eth0\t0001A8C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0
";
        assert_eq!(most_likely_address(routes, FIB_TRIE), Some(Ipv4Addr::new(192, 168, 1, 5)));
        assert_eq!(most_likely_address("", FIB_TRIE), Some(Ipv4Addr::new(172, 17, 0, 1)));
        assert_eq!(most_likely_address("", "Local:\n |-- 127.0.0.1\n /32 host LOCAL\n"), None);
    }
}
