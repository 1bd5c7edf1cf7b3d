//! The address at which other machines most likely reach this one: that of the network card through which it reaches others.

use std::net::Ipv4Addr;

/// Where the kernel lists its routes, and the addresses of this machine.
const ROUTES: &str = "/proc/net/route";
const ADDRESSES: &str = "/proc/net/fib_trie";

/// The address of the card with the default route; without one, the first that is not for this machine alone.
pub fn own_address() -> Option<Ipv4Addr> {
    let routes = std::fs::read_to_string(ROUTES).unwrap_or_default();
    likeliest(&routes, &std::fs::read_to_string(ADDRESSES).ok()?)
}

fn likeliest(routes: &str, listed: &str) -> Option<Ipv4Addr> {
    let own = addresses(listed);
    let routes: Vec<Route<'_>> = routes.lines().skip(1).filter_map(route).collect();
    let default = routes.iter().find(|route| route.mask == 0);
    let nearby = |address: &&Ipv4Addr| {
        let mut routes = routes.iter().filter(|route| route.mask != 0);
        routes.any(|route| {
            let is_there = default.is_some_and(|default| default.card == route.card);
            is_there && u32::from(**address) & route.mask == route.to
        })
    };
    own.iter().find(nearby).or(own.first()).copied()
}

/// Networks, and through which card they are reached.
struct Route<'l> {
    card: &'l str,
    to: u32,
    mask: u32,
}

/// Card, destination, gateway, and further on the mask; numbers as they lie in memory.
fn route(line: &str) -> Option<Route<'_>> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let number = |at: usize| Some(u32::from_str_radix(fields.get(at)?, 16).ok()?.swap_bytes());
    Some(Route {
        card: fields.first()?,
        to: number(1)?,
        mask: number(7)?,
    })
}

/// A line with an address is followed by one that says what it is.
fn addresses(listed: &str) -> Vec<Ipv4Addr> {
    let lines = listed.lines().zip(listed.lines().skip(1));
    let own = lines.filter_map(|(address, kind)| {
        let address: Ipv4Addr = address.trim().strip_prefix("|-- ")?.parse().ok()?;
        kind.trim().starts_with("/32 host LOCAL").then_some(address)
    });
    own.filter(|address| !address.is_loopback() && !address.is_link_local())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: &str = "\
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
    fn the_card_with_the_default_route_goes_before_others() {
        let routes = "\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth0\t00000000\t0101A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0
docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
eth0\t0001A8C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0
";
        assert_eq!(likeliest(routes, LISTED), Some(Ipv4Addr::new(192, 168, 1, 5)));
        assert_eq!(likeliest("", LISTED), Some(Ipv4Addr::new(172, 17, 0, 1)));
        assert_eq!(likeliest("", "Local:\n |-- 127.0.0.1\n /32 host LOCAL\n"), None);
    }
}
