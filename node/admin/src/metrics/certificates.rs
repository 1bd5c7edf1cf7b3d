//! The certificates of the node.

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
    pub(super) ending: u64,
    /// The file of each certificate, and its expiry in seconds since the Unix epoch.
    pub(super) expiries: Vec<(String, u64)>,
}

pub(super) fn collect_figures(context: &AdminContext) -> CertificateFigures {
    let Some(certificates) = context.certificates() else {
        return CertificateFigures::default();
    };
    let now = WallTime::from_seconds((context.now_ms() / 1000).cast_signed());
    let expiries = certificates.expiries().into_iter();
    let expiries = expiries.map(|(file, end)| (file.display().to_string(), end.seconds().max(0).cast_unsigned()));
    CertificateFigures {
        ending: certificates.warnings(now).len() as u64,
        expiries: expiries.collect(),
    }
}

pub(super) fn register(gauges: &mut Gauges<'_>, figures: &CertificateFigures) {
    let ending = "Certificates of this node that are invalid or overdue for renewal";
    gauges.one("certificates_ending", ending, figures.ending);
    let expiries = figures.expiries.iter();
    gauges.each(
        "certificate_expiry_timestamp_seconds",
        "Time at which a certificate in use expires",
        expiries.map(|(file, end)| (FileLabels { file: file.clone() }, *end)),
    );
}
