//! The port of the console and the admin API.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Deserializer, de};

use crate::{Config, InitialLayout, NotAnAddress, parse_listen};

/// Where it is unless the configuration says otherwise.
pub const ADMIN_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 3904);

/// The port of the console and the admin API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AdminConfig {
    /// Where browsers and programs dial; without it at [`ADMIN_PORT`], if that is free.
    pub listen: Option<AdminListen>,
}

/// What people write for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminListen {
    /// There is none.
    Off,
    /// At an address.
    At(SocketAddr),
}

/// Reads `off` or an address.
pub fn parse_admin_listen(text: &str) -> Result<AdminListen, NotAnAddress> {
    match text {
        "off" => Ok(AdminListen::Off),
        address => parse_listen(address).map(AdminListen::At),
    }
}

impl<'de> Deserialize<'de> for AdminListen {
    fn deserialize<D: Deserializer<'de>>(written: D) -> Result<Self, D::Error> {
        let text = String::deserialize(written)?;
        parse_admin_listen(&text).map_err(|error| de::Error::custom(format!("{error}, or \"off\"")))
    }
}

impl Config {
    /// Whether the admin port may be taken although nobody asked for it: where several nodes are on one machine, another may
    /// need that port.
    pub fn may_take_admin_port(&self) -> bool {
        self.admin.listen.is_none() && !shares_a_machine(&self.initial_layout)
    }
}

fn shares_a_machine(layout: &InitialLayout) -> bool {
    let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
    let mut hosts: Vec<String> = layout.nodes.iter().filter_map(|node| host(&node.address)).collect();
    let all = hosts.len();
    hosts.sort();
    hosts.dedup();
    hosts.len() < all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_off_or_at_an_address_or_not_spoken_of() {
        let read = |text: &str| toml::from_str::<AdminConfig>(text).map(|config| config.listen);
        assert_eq!(read("").unwrap(), None);
        assert_eq!(read("listen = \"off\"").unwrap(), Some(AdminListen::Off));
        let address = AdminListen::At("[::1]:7".parse().unwrap());
        assert_eq!(read("listen = \"[::1]:7\"").unwrap(), Some(address));
        let error = read("listen = \"3904\"").unwrap_err().to_string();
        assert!(error.contains("127.0.0.1:3900") && error.contains("\"off\""), "{error}");
    }
}
