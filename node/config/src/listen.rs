//! Addresses to listen on, as people write them.

use std::net::SocketAddr;

use serde::{Deserialize, Deserializer, de};

/// Not an address to listen on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a listen address must be an IP address and a port, such as 127.0.0.1:3900 or [::]:3900")]
pub struct NotAnAddress;

/// An IP address and a port: a name may stand for several addresses, and a port alone does not say who may come.
pub fn parse_listen(text: &str) -> Result<SocketAddr, NotAnAddress> {
    text.parse().map_err(|_| NotAnAddress)
}

/// The same in a configuration.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(written: D) -> Result<SocketAddr, D::Error> {
    parse_listen(&String::deserialize(written)?).map_err(de::Error::custom)
}

/// The same where it may be left out.
pub(crate) fn deserialize_optional<'de, D: Deserializer<'de>>(written: D) -> Result<Option<SocketAddr>, D::Error> {
    deserialize(written).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::S3Config;

    #[test]
    fn who_writes_a_name_or_a_port_is_told_what_to_write() {
        let read = |listen: &str| toml::from_str::<S3Config>(&format!("listen = {listen:?}"));
        assert_eq!(read("[::1]:1").unwrap().listen, "[::1]:1".parse().unwrap());
        for odd in ["localhost:3900", ":3900", "3900"] {
            assert_eq!(parse_listen(odd), Err(NotAnAddress));
            let error = read(odd).unwrap_err().to_string();
            assert!(error.contains("such as 127.0.0.1:3900"), "{error}");
        }
    }
}
