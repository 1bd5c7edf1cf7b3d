//! Loads and validates certificate and key files.

use std::fs::{self, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};

const BINARY: &str = "is a binary file (DER or PKCS #12), not PEM; convert it with `openssl x509 -inform der`, \
                      `openssl pkey -inform der` or `openssl pkcs12 -nodes`";
/// PEM labels of files that are mistaken for a certificate, each with the error message.
const NOT_CERTIFICATES: [(&str, &str); 3] = [
    (
        "CERTIFICATE REQUEST-----",
        "is a certificate signing request; use the certificate that the authority issued for it",
    ),
    ("PKCS7-----", "is a PKCS #7 bundle; convert it with `openssl pkcs7 -print_certs`"),
    ("TRUSTED CERTIFICATE-----", "is a certificate with OpenSSL trust settings; remove them with `openssl x509`"),
];
/// PEM labels of files that are mistaken for a private key, each with the error message.
const NOT_KEYS: [(&str, &str); 2] = [
    ("OPENSSH PRIVATE KEY-----", "is an SSH key; use the private key of the certificate"),
    ("PUBLIC KEY-----", "is a public key; use the private key of the certificate"),
];

/// A certificate with its key, both in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The server certificate, followed by the intermediate certificates of its chain.
    pub certificate: PathBuf,
    /// The private key of the server certificate.
    pub key: PathBuf,
}

/// Why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UnusableCertificate {
    /// A file cannot be read.
    #[error("cannot read {path}: {source}{}", hint(source))]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A file is not in PEM format, or has no section of the expected kind.
    #[error("{path} contains no {what}: it must be a PEM file with -----BEGIN {label}-----")]
    Nothing {
        /// The file.
        path: PathBuf,
        /// The kind of the missing section.
        what: &'static str,
        /// The PEM label of the missing section.
        label: &'static str,
    },
    /// A file has PEM markers, but its content is invalid.
    #[error("{path} is corrupt: {problem}; copy it again from its source")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// A description of the corruption.
        problem: String,
    },
    /// A file is in a format that must be converted first.
    #[error("{path} {problem}")]
    Format {
        /// The file.
        path: PathBuf,
        /// The format that was found, and the next step.
        problem: &'static str,
    },
    /// The key can only be used with a password.
    #[error("the key {path} is protected by a password; decrypt it with `openssl pkey -in {path} -out FILE`")]
    Locked {
        /// The file.
        path: PathBuf,
    },
    /// The key type is not supported.
    #[error("the key {path} cannot be used: {problem}; use RSA with at least 2048 bits, ECDSA (P-256) or Ed25519")]
    Key {
        /// The file.
        path: PathBuf,
        /// The reason given by the TLS library.
        problem: String,
    },
    /// The key belongs to a later certificate of the file.
    #[error("{path} is in the wrong order: the server certificate must come first, before those of the authorities")]
    Order {
        /// The file.
        path: PathBuf,
    },
    /// The key does not match the certificate.
    #[error(
        "the key {key} does not belong to the certificate {certificate}; use the key that the certificate was issued for"
    )]
    Mismatch {
        /// The certificate.
        certificate: PathBuf,
        /// The key.
        key: PathBuf,
    },
}

/// The metadata of both files, which is compared to detect changes.
pub(super) type Fingerprint = [Option<FileFingerprint>; 2];
/// A file's length, modification time, inode number and status change time. The last one reveals changed permissions.
type FileFingerprint = (u64, SystemTime, u64, (i64, i64));

fn hint(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::NotFound {
        "; check that the path is correct"
    } else if error.kind() == io::ErrorKind::PermissionDenied {
        "; the user that runs the server needs read permission"
    } else {
        ""
    }
}

impl CertificateFiles {
    /// Reads the current metadata of both files, following symbolic links.
    pub(super) fn fingerprint(&self) -> Fingerprint {
        [&self.certificate, &self.key].map(|path| fs::metadata(path).ok().map(|metadata| fingerprint(&metadata)))
    }

    pub(super) fn read(&self) -> Result<CertifiedKey, UnusableCertificate> {
        let chain = self.chain()?;
        let provider = aws_lc_rs::default_provider();
        let pair_with_key = |chain| {
            CertifiedKey::from_der(chain, self.private_key()?, &provider).map_err(|error| self.classify_error(error))
        };
        let paired = pair_with_key(chain.clone());
        // Chains that are assembled by hand are often in reverse order.
        let matches_from = |index: usize| pair_with_key(chain[index..].to_vec()).is_ok();
        match paired {
            Err(UnusableCertificate::Mismatch { .. }) if (1..chain.len()).any(matches_from) => {
                Err(UnusableCertificate::Order { path: self.certificate.clone() })
            }
            paired => paired,
        }
    }

    fn chain(&self) -> Result<Vec<CertificateDer<'static>>, UnusableCertificate> {
        let path = &self.certificate;
        let text = read_pem(path)?;
        let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        let chain = parsed.map_err(|error| corrupt(path, &pem_problem(&error)))?;
        if chain.is_empty() {
            let format_error = other_format(path, &text, &NOT_CERTIFICATES);
            return Err(format_error.unwrap_or_else(|| missing_section(path, "certificate", "CERTIFICATE")));
        }
        Ok(chain)
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, UnusableCertificate> {
        let path = &self.key;
        let text = read_pem(path)?;
        match PrivateKeyDer::from_pem_slice(text.as_bytes()) {
            Ok(key) => Ok(key),
            Err(_) if is_encrypted(&text) => Err(UnusableCertificate::Locked { path: path.clone() }),
            Err(pem::Error::NoItemsFound) => {
                let format_error = other_format(path, &text, &NOT_KEYS);
                Err(format_error.unwrap_or_else(|| missing_section(path, "private key", "PRIVATE KEY")))
            }
            Err(error) => Err(corrupt(path, &pem_problem(&error))),
        }
    }

    fn classify_error(&self, error: Error) -> UnusableCertificate {
        if error == Error::InconsistentKeys(InconsistentKeys::KeyMismatch) {
            return UnusableCertificate::Mismatch { certificate: self.certificate.clone(), key: self.key.clone() };
        }
        if matches!(error, Error::InvalidCertificate(_)) {
            return corrupt(&self.certificate, &error);
        }
        UnusableCertificate::Key { path: self.key.clone(), problem: error.to_string() }
    }
}

#[cfg(unix)]
fn fingerprint(metadata: &Metadata) -> FileFingerprint {
    use std::os::unix::fs::MetadataExt as _;
    (
        metadata.len(),
        metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH),
        metadata.ino(),
        (metadata.ctime(), metadata.ctime_nsec()),
    )
}

#[cfg(not(unix))]
fn fingerprint(metadata: &Metadata) -> FileFingerprint {
    let modified = metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH);
    (metadata.len(), modified, 0, (0, 0))
}

/// Reads a PEM file into the strict form that the parser requires.
fn read_pem(path: &Path) -> Result<String, UnusableCertificate> {
    let bytes = fs::read(path).map_err(|source| UnusableCertificate::Io { path: path.to_owned(), source })?;
    let text = normalize(&bytes);
    let sections = text.matches("-----BEGIN ").count();
    // DER starts with the tag of an ASN.1 sequence.
    if sections == 0 && bytes.starts_with(&[0x30]) && str::from_utf8(&bytes).is_err() {
        let path = path.to_owned();
        let problem = BINARY;
        return Err(UnusableCertificate::Format { path, problem });
    }
    // The parser skips a section without a BEGIN line, which would drop a certificate from the chain.
    if sections != text.matches("-----END ").count() {
        return Err(corrupt(path, &"a BEGIN or END line is missing or incomplete"));
    }
    Ok(text)
}

/// Undoes the effects of editors and concatenation: byte-order marks, UTF-16, indentation and lost line breaks.
fn normalize(bytes: &[u8]) -> String {
    // PEM is ASCII, so dropping all other bytes also decodes UTF-16, and files whose sections differ in encoding.
    let ascii = bytes.iter().filter(|byte| byte.is_ascii() && **byte != 0);
    let ascii: String = ascii.map(|byte| char::from(*byte)).collect();
    let mut text = String::new();
    for part in ascii.split("-----") {
        if (part.starts_with("BEGIN ") || part.starts_with("END ")) && !part.contains(['\r', '\n']) {
            text.extend(["-----", part, "-----\n"]);
        } else {
            text.extend(part.split_ascii_whitespace().flat_map(|word| [word, "\n"]));
        }
    }
    text
}

/// Whether the key is encrypted, in PKCS #8 or in OpenSSL's traditional form.
fn is_encrypted(text: &str) -> bool {
    text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("4,ENCRYPTED")
}

fn other_format(path: &Path, text: &str, formats: &[(&str, &'static str)]) -> Option<UnusableCertificate> {
    let (_, problem) = *formats.iter().find(|(label, _)| text.contains(label))?;
    let path = path.to_owned();
    Some(UnusableCertificate::Format { path, problem })
}

fn pem_problem(error: &pem::Error) -> String {
    if matches!(error, pem::Error::Base64Decode(_)) {
        "the text between BEGIN and END is not valid Base64".to_owned()
    } else if matches!(error, pem::Error::MissingSectionEnd { .. }) {
        "a BEGIN line has no matching END line".to_owned()
    } else {
        error.to_string()
    }
}

fn missing_section(path: &Path, what: &'static str, label: &'static str) -> UnusableCertificate {
    let path = path.to_owned();
    UnusableCertificate::Nothing { path, what, label }
}

fn corrupt(path: &Path, error: &impl ToString) -> UnusableCertificate {
    UnusableCertificate::Damaged { path: path.to_owned(), problem: error.to_string() }
}
