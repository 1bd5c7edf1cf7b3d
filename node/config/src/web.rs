//! Settings for websites, TLS certificates and domain names.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use trellis_s3api::tls::{CertificateFiles, Certificates, UnusableCertificate};

use crate::{BadValue, Config, bad_value, listen};

/// The `[website]` section, for static website hosting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WebsiteConfig {
    /// Address of the [website](../use/websites.md) endpoint. Disabled if unset.
    #[serde(deserialize_with = "listen::deserialize_optional")]
    pub listen: Option<SocketAddr>,
    /// Serves the bucket `blog` at `blog.DOMAIN`. A complete host name can also be the name of a bucket. The syntax is
    /// that of `s3.domain`.
    ///
    /// Values: host name
    pub domain: Option<String>,
}

impl WebsiteConfig {
    /// A warning if the certificates may make the websites unreachable. Aliases are stored in the cluster, so the
    /// configuration shows only whether the subdomains of `domain` are covered.
    pub fn tls_warning(&self, certificates: &Certificates) -> Option<String> {
        let address = self.listen?;
        let cause = format!("with a certificate, the website port {address} rejects plain HTTP");
        if address.ip().is_loopback() {
            return Some(format!(
                "{cause} from a reverse proxy. Check that the proxy connects with https://, or remove [[certificate]] \
                 and let the proxy serve S3 too"
            ));
        }
        let names = match &self.domain {
            Some(domain) if certificates.covers(&format!("any-bucket.{domain}")) => return None,
            Some(domain) => format!("No certificate covers *.{domain}; check"),
            None => "Check".to_owned(),
        };
        Some(format!(
            "{cause} from other machines and proxies. {names} that a [[certificate]] covers the host name of each \
             website, and that its links use https://"
        ))
    }
}

/// A TLS certificate for S3 and websites.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateConfig {
    /// PEM certificate chain, with the server certificate first.
    pub file: PathBuf,
    /// PEM private key without a passphrase.
    pub key: PathBuf,
}

impl CertificateConfig {
    /// Resolves relative paths against the directory of the configuration file.
    pub(crate) fn resolve_paths(&mut self, dir: &Path) {
        self.file = dir.join(&self.file);
        self.key = dir.join(&self.key);
    }
}

/// Loads the certificates. Returns `None` if none is configured.
pub fn load(certificates: &[CertificateConfig]) -> Result<Option<Certificates>, UnusableCertificate> {
    let files = certificates
        .iter()
        .map(|certificate| CertificateFiles { certificate: certificate.file.clone(), key: certificate.key.clone() });
    let files: Vec<CertificateFiles> = files.collect();
    (!files.is_empty()).then(|| Certificates::load(files)).transpose()
}

/// Whether `url` is a scheme and a host, with an optional port and nothing else.
pub(crate) fn is_base_url(url: &str) -> bool {
    let uri: Option<hyper::Uri> = url.parse().ok();
    uri.is_some_and(|uri| {
        let is_web = ["http", "https"].contains(&uri.scheme_str().unwrap_or_default());
        is_web && uri.path() == "/" && uri.query().is_none()
    })
}

/// Reduces `s3.domain` and `website.domain` to the host names that `Host` headers are matched against.
pub(crate) fn normalize_domains(config: &mut Config) -> Result<(), BadValue> {
    for (key, domain) in [("s3.domain", &mut config.s3.domain), ("website.domain", &mut config.website.domain)] {
        let Some(configured) = domain.take().filter(|configured| !configured.trim().is_empty()) else {
            continue;
        };
        let invalid = |problem| {
            let message = format!("{configured:?} {problem}; specify one domain name, such as \"s3.example.org\"");
            bad_value(key, message)
        };
        *domain = Some(host_name(&configured).map_err(invalid)?);
    }
    Ok(())
}

/// The host name in a domain that may be written with a scheme, a port, a leading wildcard or surrounding dots.
fn host_name(configured: &str) -> Result<String, &'static str> {
    const LABEL_MAX_BYTES: usize = 63;
    let text = configured.trim().to_ascii_lowercase();
    if text.contains(|c: char| c.is_whitespace() || c == ',' || c == ';') {
        return Err("contains a space or a list separator");
    }
    let host = match text.split_once("://") {
        Some(("http" | "https", host)) => host,
        Some(_) => return Err("has a scheme other than http or https"),
        None => &text,
    };
    let host = host.strip_suffix('/').unwrap_or(host);
    if host.contains('/') {
        return Err("contains a path");
    }
    let is_ipv6 = host.starts_with('[') || host.contains("::");
    let host = match host.split_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        Some(_) if !is_ipv6 => return Err("has an invalid port"),
        Some(_) | None => host,
    };
    if is_ipv6 || host.parse::<Ipv4Addr>().is_ok() {
        return Err("is an IP address, which cannot have bucket names as subdomains");
    }
    let host = host.strip_prefix("*.").or(host.strip_prefix('.')).unwrap_or(host);
    let host = host.strip_suffix('.').unwrap_or(host);
    if host.contains('*') {
        return Err("has a wildcard that is not a leading `*.`");
    }
    if !host.is_ascii() {
        return Err("contains non-ASCII characters, but clients send international names in Punycode (xn--)");
    }
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=LABEL_MAX_BYTES).contains(&label.len()) && label.bytes().all(is_allowed)
    };
    if host.split('.').all(is_label) { Ok(host.to_owned()) } else { Err("is not a valid host name") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_spellings_of_a_domain_give_the_same_host_name() {
        for configured in [
            "s3.example.org",
            " S3.Example.org. ",
            ".s3.example.org",
            "*.s3.example.org",
            "s3.example.org:3900",
            "https://s3.example.org",
            "http://*.s3.example.org:3900/",
        ] {
            assert_eq!(host_name(configured).as_deref(), Ok("s3.example.org"), "{configured}");
        }
    }

    #[test]
    fn domain_that_cannot_match_a_host_is_rejected_with_its_cause() {
        for (configured, cause) in [
            ("a.example.org,b.example.org", "list"),
            ("s3://example.org", "scheme"),
            ("https://example.org/s3", "path"),
            ("example.org:http", "port"),
            ("192.0.2.1:3900", "IP address"),
            ("[2001:db8::1]:3900", "IP address"),
            ("s3.*.example.org", "wildcard"),
            ("*", "wildcard"),
            ("büro.example", "Punycode"),
            ("%(bucket)s.example.org", "not a valid host name"),
            ("s3..example.org", "not a valid host name"),
        ] {
            let problem = host_name(configured).unwrap_err();
            assert!(problem.contains(cause), "{configured}: {problem}");
        }
    }
}
