//! The listener of the console and the admin API.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Deserializer, de};

use crate::listen::is_off;
use crate::{Config, InitialLayout, NotAnAddress, parse_listen};

/// The default listen address.
pub const ADMIN_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 3904);

/// The `[admin]` section, for the console and the admin API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AdminConfig {
    /// Address of the console and the [admin API](admin-api.md#address). If unset, the node uses the default address
    /// only if it is free, and if no two nodes of `[initial_layout]` share a host.
    ///
    /// Values: address, `"off"`
    pub listen: Option<AdminListen>,
}

/// The value of `admin.listen`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminListen {
    /// The listener is disabled.
    Off,
    /// The node listens on this address.
    At(SocketAddr),
}

impl AdminListen {
    /// The address, unless the listener is disabled.
    pub fn address(self) -> Option<SocketAddr> {
        match self {
            AdminListen::Off => None,
            AdminListen::At(address) => Some(address),
        }
    }
}

/// Parses `off` or a listen address.
pub fn parse_admin_listen(text: &str) -> Result<AdminListen, NotAnAddress> {
    match text {
        _ if is_off(text) => Ok(AdminListen::Off),
        address => parse_listen(address).map(AdminListen::At),
    }
}

impl<'de> Deserialize<'de> for AdminListen {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        parse_admin_listen(&text).map_err(|error| de::Error::custom(format!("{error}, or \"off\"")))
    }
}

impl Config {
    /// Whether the node may bind the default admin port. It may not if `admin.listen` is set, or if several nodes share
    /// a machine, because another node may need that port.
    pub fn may_bind_default_admin_port(&self) -> bool {
        self.admin.listen.is_none() && !shares_a_machine(&self.initial_layout)
    }
}

fn shares_a_machine(layout: &InitialLayout) -> bool {
    let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
    let mut hosts: Vec<String> = layout.nodes.iter().filter_map(|node| host(&node.address)).collect();
    let node_count = hosts.len();
    hosts.sort();
    hosts.dedup();
    hosts.len() < node_count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_listen_is_off_an_address_or_unset() {
        let parse = |text: &str| toml::from_str::<AdminConfig>(text).map(|config| config.listen);
        assert_eq!(parse("").unwrap(), None);
        assert_eq!(parse("listen = \"off\"").unwrap(), Some(AdminListen::Off));
        let address = AdminListen::At("[::1]:7".parse().unwrap());
        assert_eq!(parse("listen = \"[::1]:7\"").unwrap(), Some(address));
        let error = parse("listen = \"3904\"").unwrap_err().to_string();
        assert!(error.contains("127.0.0.1:3900") && error.contains("\"off\""), "{error}");
    }
}
