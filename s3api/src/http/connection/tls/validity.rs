//! The validity period of a certificate (RFC 5280, section 4.1.2.5).

use rustls::sign::CertifiedKey;
use x509_parser::parse_x509_certificate;

use super::files::CertificateFiles;
use crate::http::clock::WallTime;

const DAY_SECONDS: i64 = 86_400;
/// Renewal is overdue a week before the expiry. ACME clients renew when a third of the validity period is left, so a
/// short-lived certificate is reported only in the last quarter of its period.
const OVERDUE_SECONDS: i64 = 7 * DAY_SECONDS;

/// The state of a certificate at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Validity {
    /// The certificate is valid, or its period cannot be parsed.
    Valid,
    /// The certificate's renewal is overdue, and this many full days are left.
    Expiring(i64),
    /// The certificate has expired.
    Expired,
    /// The certificate is not valid yet.
    NotYetValid,
}

/// The state of the server certificate at this time.
pub(super) fn at_time(key: &CertifiedKey, now: WallTime) -> Validity {
    let Some((start, end)) = period(key) else {
        return Validity::Valid;
    };
    let remaining_s = end.seconds() - now.seconds();
    if now < start {
        Validity::NotYetValid
    } else if remaining_s < 0 {
        Validity::Expired
    } else if remaining_s < OVERDUE_SECONDS.min((end.seconds() - start.seconds()) / 4) {
        Validity::Expiring(remaining_s / DAY_SECONDS)
    } else {
        Validity::Valid
    }
}

impl Validity {
    /// The warning for the operator, with its remedy; `None` if the certificate is valid.
    pub(super) fn warning(self, files: &CertificateFiles) -> Option<String> {
        let file = files.certificate.display();
        Some(match self {
            Validity::Valid => return None,
            Validity::Expiring(0) => {
                format!("the certificate {file} expires today; renew it, or clients will refuse to connect")
            }
            Validity::Expiring(days) => {
                format!("the certificate {file} expires in {days} days; check that automatic renewal is working")
            }
            Validity::Expired => format!("the certificate {file} has expired, and clients refuse to connect; renew it"),
            Validity::NotYetValid => {
                format!(
                    "the certificate {file} is not valid yet, and clients refuse to connect; check the system clock"
                )
            }
        })
    }
}

/// The first and the last second in which the server certificate is valid.
pub(super) fn period(key: &CertifiedKey) -> Option<(WallTime, WallTime)> {
    let (_, certificate) = parse_x509_certificate(key.cert.first()?).ok()?;
    let validity = certificate.validity();
    Some((
        WallTime::from_seconds(validity.not_before.timestamp()),
        WallTime::from_seconds(validity.not_after.timestamp()),
    ))
}
