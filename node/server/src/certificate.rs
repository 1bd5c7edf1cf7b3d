//! The self-signed certificate of a development cluster.

use std::path::Path;

use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use trellis_env::secret_file;
use trellis_s3api::tls::CertificateFiles;

use crate::dev::DevError;

/// The loopback names and addresses, with wildcards for virtual-hosted buckets.
const NAMES: [&str; 5] = ["localhost", "*.localhost", "*.s3.localhost", "127.0.0.1", "::1"];

/// Returns the certificate files in the data directory, and generates them at the first start.
pub(crate) fn certificate(data_dir: &Path) -> Result<CertificateFiles, DevError> {
    let files =
        CertificateFiles { certificate: data_dir.join("tls-certificate.pem"), key: data_dir.join("tls-key.pem") };
    if !files.certificate.exists() {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = CertificateParams::new(NAMES.map(str::to_owned).to_vec())?.self_signed(&key)?;
        secret_file::write(&files.key, key.serialize_pem().as_bytes())?;
        secret_file::write_public(&files.certificate, &certificate.pem())?;
    }
    Ok(files)
}
