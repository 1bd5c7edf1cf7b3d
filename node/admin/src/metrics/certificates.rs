//! Metrics for the expiry of the node's TLS certificates.

use prometheus_client::encoding::EncodeLabelSet;
use trellis_s3api::front::WallTime;

use super::gauges::Gauges;
use crate::AdminContext;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct FileLabels {
    file: String,
}

/// The state of the certificates in use.
#[derive(Default)]
pub(super) struct CertificateFigures {
    /// The number of certificates that clients reject, or soon will.
    pub(super) expiring: u64,
    /// The file of each certificate, and its expiry in seconds since the Unix epoch.
    pub(super) expiries: Vec<(String, u64)>,
}

pub(super) fn collect_figures(context: &AdminContext) -> CertificateFigures {
    let Some(certificates) = context.certificates() else {
        return CertificateFigures::default();
    };
    let now = WallTime::from_seconds((context.now_ms() / 1000).cast_signed());
    let expiries = certificates.expiries().into_iter();
    let expiries = expiries.map(|(file, expiry)| (file.display().to_string(), expiry.seconds().max(0).cast_unsigned()));
    CertificateFigures { expiring: certificates.warnings(now).len() as u64, expiries: expiries.collect() }
}

pub(super) fn register(gauges: &mut Gauges<'_>, figures: &CertificateFigures) {
    let help = "Certificates of this node that are invalid or overdue for renewal";
    gauges.gauge("certificates_ending", help, figures.expiring);
    let expiries = figures.expiries.iter();
    gauges.gauge_family(
        "certificate_expiry_timestamp_seconds",
        "Time at which a certificate in use expires",
        expiries.map(|(file, expiry)| (FileLabels { file: file.clone() }, *expiry)),
    );
}
