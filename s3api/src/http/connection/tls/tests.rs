use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;

use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, date_time_ymd};

use super::*;

const SCHEMES: [SignatureScheme; 1] = [SignatureScheme::ECDSA_NISTP256_SHA256];

/// Generates a certificate for the names, valid for the year 2020, and its key.
fn pair(names: &[&str]) -> (String, String) {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2021, 1, 1);
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

fn write(directory: &Path, (certificate, key): &(String, String)) -> CertificateFiles {
    let files = CertificateFiles { certificate: directory.join("fullchain.pem"), key: directory.join("privkey.pem") };
    fs::write(&files.certificate, certificate).unwrap();
    fs::write(&files.key, key).unwrap();
    files
}

fn load_error(files: &CertificateFiles) -> String {
    Certificates::load(vec![files.clone()]).unwrap_err().to_string()
}

/// The certificate that a client receives for this server name.
fn selected_certificate(certificates: &Certificates, name: &str) -> Vec<u8> {
    certificates.shared.keys.choose(Some(name), &SCHEMES).unwrap().cert[0].to_vec()
}

#[test]
fn certificate_is_selected_by_server_name() {
    let directories = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let names = [["s3.example.org", "*.s3.example.org"], ["example.net", "www.example.net"]];
    let files = directories.iter().zip(names).map(|(directory, names)| write(directory.path(), &pair(&names)));
    let certificates = Certificates::load(files.collect()).unwrap();
    let [first, second] = ["s3.example.org", "www.example.net"].map(|name| selected_certificate(&certificates, name));
    assert_ne!(first, second);
    assert_eq!(selected_certificate(&certificates, "bucket.s3.example.org"), first);
    assert_eq!(selected_certificate(&certificates, "Example.net"), second);
    assert_eq!(selected_certificate(&certificates, "elsewhere.example"), first);
    assert!(certificates.shared.keys.choose(None, &SCHEMES).is_some());
    assert!(certificates.shared.keys.choose(None, &[]).is_none());
}

#[test]
fn handshake_of_a_current_client_takes_one_round_trip() {
    use rustls::{ClientConfig, ClientConnection, HandshakeKind, NamedGroup, RootCertStore, ServerConnection};

    let directory = tempfile::tempdir().unwrap();
    let certificates = Certificates::load(vec![write(directory.path(), &pair(&["a.example"]))]).unwrap();
    let mut provider = aws_lc_rs::default_provider();
    // Like Go and OpenSSL 3.5, the client sends key shares for the first two groups, and only offers the third.
    provider.kx_groups =
        vec![aws_lc_rs::kx_group::X25519MLKEM768, aws_lc_rs::kx_group::X25519, aws_lc_rs::kx_group::SECP384R1];
    let builder = ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions();
    let config = builder.unwrap().with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    let mut client = ClientConnection::new(Arc::new(config), "a.example".try_into().unwrap()).unwrap();
    let mut hello = Vec::new();
    client.write_tls(&mut hello).unwrap();

    let mut server = ServerConnection::new(certificates.config.clone()).unwrap();
    server.read_tls(&mut &hello[..]).unwrap();
    server.process_new_packets().unwrap();
    assert_eq!(server.handshake_kind(), Some(HandshakeKind::Full));
    let group = server.negotiated_key_exchange_group().unwrap();
    assert_eq!(group.name(), NamedGroup::X25519MLKEM768);
}

#[test]
fn errors_for_unusable_files_state_the_cause_and_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let good = pair(&["a.example"]);
    let other = pair(&["b.example"]);
    let files = write(directory.path(), &good);
    assert!(Certificates::load(vec![files.clone()]).is_ok());
    let chain = format!("{}{}", other.0, good.0);
    let encrypted_key = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n".to_owned();
    let corrupt = good.0.replace("\nMII", "\nMIII");
    for (bad, expected) in [
        ((good.0.clone(), other.1.clone()), "does not belong to the certificate"),
        ((chain, good.1.clone()), "must come first"),
        ((good.1.clone(), good.1.clone()), "contains no certificate"),
        ((good.0.clone(), good.0.clone()), "contains no private key"),
        ((good.0.clone(), encrypted_key), "openssl pkey"),
        ((corrupt, good.1.clone()), "is corrupt"),
    ] {
        let error = load_error(&write(directory.path(), &bad));
        assert!(error.contains(expected), "{error}");
    }
    fs::remove_file(&files.key).unwrap();
    write(directory.path(), &good);
    fs::remove_file(&files.certificate).unwrap();
    assert!(load_error(&files).contains("check that the path is correct"));
}

#[test]
fn complete_chain_is_read_despite_encoding_and_line_breaks() {
    let directory = tempfile::tempdir().unwrap();
    let (server, key) = pair(&["a.example"]);
    let (authority, _) = pair(&["authority.example"]);
    let chain = format!("{server}{authority}");
    let files = write(directory.path(), &(chain.clone(), key.clone()));
    let expected = files.read().unwrap().cert;
    assert_eq!(expected.len(), 2);
    let utf16 = |text: &str| -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    fs::write(&files.key, utf16(&key)).unwrap();
    for saved in [
        format!("\u{feff}{chain}").into_bytes(),
        format!("\u{feff}{server}\u{feff}{authority}").into_bytes(),
        format!("{}{authority}", server.trim_end()).into_bytes(),
        format!("subject=CN = Büro\n{server}\nissuer=CN = authority\n{authority}").into_bytes(),
        chain.replace('\n', " \r\n    ").into_bytes(),
        chain.replace('\n', "\r").into_bytes(),
        chain.replace('\n', " ").into_bytes(),
        utf16(&chain),
    ] {
        fs::write(&files.certificate, &saved).unwrap();
        let actual = files.read().unwrap().cert;
        assert_eq!(actual, expected, "{}", String::from_utf8_lossy(&saved));
    }
}

#[test]
fn file_in_another_format_is_rejected_with_its_cause() {
    let directory = tempfile::tempdir().unwrap();
    let (certificate, key) = pair(&["a.example"]);
    let section = |label: &str, body: &str| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
    let traditional = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA";
    let without_begin_line = format!("{certificate}{}", certificate.replacen("-----", "", 1));
    for (bad, cause) in [
        ((certificate.clone(), section("RSA PRIVATE KEY", traditional)), "password"),
        ((certificate.clone(), section("PUBLIC KEY", "AAAA")), "is a public key"),
        ((section("CERTIFICATE REQUEST", "AAAA"), key.clone()), "signing request"),
        ((section("PKCS7", "AAAA"), key.clone()), "openssl pkcs7"),
        ((section("CERTIFICATE", "A?AA"), key.clone()), "Base64"),
        ((without_begin_line, key.clone()), "BEGIN or END line is missing"),
    ] {
        let error = load_error(&write(directory.path(), &bad));
        assert!(error.contains(cause), "{error}");
    }
    let files = write(directory.path(), &(certificate, key));
    fs::write(&files.certificate, &files.read().unwrap().cert[0]).unwrap();
    assert!(load_error(&files).contains("binary file"));
}

/// certbot replaces the two symbolic links one after the other.
#[test]
fn renewed_certificates_are_used_once_both_files_are_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let path_of = |name: &str| directory.path().join(name);
    let versions = ["1", "2"].map(|version| {
        fs::create_dir(path_of(version)).unwrap();
        write(&path_of(version), &pair(&["a.example"]))
    });
    let live = CertificateFiles { certificate: path_of("fullchain.pem"), key: path_of("privkey.pem") };
    symlink(&versions[0].certificate, &live.certificate).unwrap();
    symlink(&versions[0].key, &live.key).unwrap();
    let certificates = Certificates::load(vec![live.clone()]).unwrap();
    let old = selected_certificate(&certificates, "a.example");
    let link = |to: &Path, from: &Path| {
        fs::remove_file(from).unwrap();
        symlink(to, from).unwrap();
    };
    link(&versions[1].certificate, &live.certificate);
    certificates.reload_if_changed();
    certificates.reload_if_changed();
    assert_eq!(selected_certificate(&certificates, "a.example"), old, "the new certificate has no key yet");
    link(&versions[1].key, &live.key);
    certificates.reload_if_changed();
    assert_eq!(selected_certificate(&certificates, "a.example"), old, "the files may still be changing");
    certificates.reload_if_changed();
    let new = selected_certificate(&certificates, "a.example");
    assert_ne!(new, old);
    fs::remove_file(&live.key).unwrap();
    certificates.reload_if_changed();
    certificates.reload_if_changed();
    assert_eq!(selected_certificate(&certificates, "a.example"), new);
}

/// Fixing the permissions of an unreadable key changes neither its content nor its modification time.
#[test]
fn files_are_read_again_when_their_permissions_change() {
    let directory = tempfile::tempdir().unwrap();
    let files = write(directory.path(), &pair(&["a.example"]));
    let before = files.fingerprint();
    let other = directory.path().join("other");
    let change_time = |path: &Path| {
        let metadata = fs::metadata(path).unwrap();
        (metadata.ctime(), metadata.ctime_nsec())
    };
    // File timestamps are coarse, so wait until they have advanced.
    while {
        fs::write(&other, "").unwrap();
        change_time(&other) == change_time(&files.key)
    } {}
    fs::set_permissions(&files.key, Permissions::from_mode(0o400)).unwrap();
    assert_ne!(files.fingerprint(), before);
}

#[test]
fn expiring_and_invalid_certificates_cause_warnings() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = Certificates::load(vec![write(directory.path(), &pair(&["a.example"]))]).unwrap();
    // 1 January 2021.
    let end = 1_609_459_200;
    let day = 86_400;
    for (time, expected) in [
        (end - 400 * day, Some("not valid yet")),
        (end - 30 * day, None),
        (end - 3 * day - 1, Some("expires in 3 days")),
        (end - 1, Some("expires today")),
        (end + day, Some("has expired")),
    ] {
        let warnings = certificates.warnings(WallTime::from_seconds(time));
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{warnings:?}");
        assert!(warnings.iter().all(|warning| warning.contains(expected.unwrap())), "{warnings:?}");
    }
}

#[test]
fn short_lived_certificate_is_reported_only_when_its_renewal_is_overdue() {
    let directory = tempfile::tempdir().unwrap();
    let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
    // From 2050 on, a certificate uses another encoding of the time.
    params.not_before = date_time_ymd(2049, 12, 28);
    params.not_after = date_time_ymd(2050, 1, 3);
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let pair = (params.self_signed(&key).unwrap().pem(), key.serialize_pem());
    let files = write(directory.path(), &pair);
    let certificates = Certificates::load(vec![files.clone()]).unwrap();
    let end = params.not_after.unix_timestamp();
    let expiry = (files.certificate, WallTime::from_seconds(end));
    assert_eq!(certificates.expiries(), [expiry]);
    let warnings = |days: i64| certificates.warnings(WallTime::from_seconds(end - days * 86_400)).len();
    assert_eq!([6, 2, 1].map(warnings), [0, 0, 1]);
}

#[test]
fn malformed_certificate_has_no_validity_period() {
    let directory = tempfile::tempdir().unwrap();
    let keys = read_all(&[write(directory.path(), &pair(&["a.example"]))]).unwrap();
    assert!(validity::period(&keys[0]).is_some());
    for malformed in [&b""[..], b"0", b"0\x82", b"0\x85aaaaaa", b"0\x05abc", b"0\x80"] {
        let key = CertifiedKey::new(vec![malformed.to_vec().into()], keys[0].key.clone());
        assert_eq!(validity::period(&key), None, "{malformed:?}");
    }
}

#[test]
fn reload_applies_new_files_at_once_and_reports_unusable_ones() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = Certificates::load(vec![write(directory.path(), &pair(&["a.example"]))]).unwrap();
    let old = selected_certificate(&certificates, "a.example");
    let renewed = pair(&["a.example"]);
    write(directory.path(), &(renewed.0.clone(), pair(&["a.example"]).1));
    certificates.reload();
    assert_eq!(selected_certificate(&certificates, "a.example"), old);
    assert!(certificates.reload_failure().unwrap().contains("does not belong"));
    write(directory.path(), &renewed);
    certificates.reload();
    assert_ne!(selected_certificate(&certificates, "a.example"), old);
    assert_eq!(certificates.reload_failure(), None);
}
