//! `credentials.env`: an access key in the environment variables that S3 clients read.

use std::net::{IpAddr, UdpSocket};
use std::path::Path;

use trellis_env::secret_file::{self, SecretFileError};
use trellis_env::text::unquote;
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::front::reported_region;
use trellis_store::NewKey;

/// A single quote within single quotes.
const ESCAPED_QUOTE: &str = r"'\''";

/// Writes a client's variables, to be loaded with `set -a; . FILE`. Only the owner can read the file. `authority` sets
/// `AWS_CA_BUNDLE`, for an endpoint whose certificate authority clients do not trust by default.
pub fn write(
    path: &Path,
    key: &NewKey,
    endpoint: &str,
    region: &str,
    authority: Option<&Path>,
) -> Result<(), SecretFileError> {
    let region = reported_region(region);
    let authority = authority.map(|file| format!("AWS_CA_BUNDLE='{}'\n", file.display()));
    let text = format!(
        "AWS_ACCESS_KEY_ID={}\nAWS_SECRET_ACCESS_KEY={}\nAWS_ENDPOINT_URL={endpoint}\nAWS_REGION={region}\n{}",
        shell_word(key.id.as_str()),
        shell_word(&key.secret.0),
        authority.unwrap_or_default()
    );
    secret_file::write(path, text.as_bytes())
}

/// Quotes a value if a shell that reads the file would otherwise interpret it. It uses only single quotes, because
/// [`read`] does not understand the mixed quotes that `shlex` writes.
pub fn shell_word(value: &str) -> String {
    if value.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@+/=".contains(c)) {
        value.to_owned()
    } else {
        format!("'{}'", value.replace('\'', ESCAPED_QUOTE))
    }
}

/// Reads the access key from a credentials file. Returns `None` if the file does not exist.
pub fn read(path: &Path) -> Result<Option<NewKey>, SecretFileError> {
    let Some(text) = secret_file::read_text(path)? else {
        return Ok(None);
    };
    let id = variable(&text, "AWS_ACCESS_KEY_ID").filter(|id| !id.is_empty());
    let secret = variable(&text, "AWS_SECRET_ACCESS_KEY").filter(|secret| !secret.is_empty());
    match id.zip(secret) {
        Some((id, secret)) => Ok(Some(NewKey { id: AccessKey(id), secret: Secret(secret) })),
        None => Err(secret_file::malformed(path, "lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…")),
    }
}

/// Reads the names and values of the variables that [`write()`] has stored.
pub fn read_variables(path: &Path) -> Result<Vec<(&'static str, String)>, SecretFileError> {
    const NAMES: [&str; 5] =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL", "AWS_REGION", "AWS_CA_BUNDLE"];
    let text = std::fs::read_to_string(path).map_err(secret_file::io_error(path))?;
    let entry = |name: &'static str| Some((name, variable(&text, name)?));
    Ok(NAMES.into_iter().filter_map(entry).collect())
}

/// A warning if a node with a certificate rejects the endpoint in this file. Such a node accepts plain HTTP only at
/// `localhost` and at its own IP addresses, because any other host may be that of a proxy.
pub fn plain_endpoint_warning(path: &Path) -> Option<String> {
    let endpoint = variable(&secret_file::read_text(path).ok()??, "AWS_ENDPOINT_URL")?;
    let (host, port) = endpoint.strip_prefix("http://")?.rsplit_once(':')?;
    let is_local = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.is_loopback() || UdpSocket::bind((address, 0)).is_ok(),
        Err(_) => host == "localhost",
    };
    (!is_local).then(|| {
        format!(
            "{} has the endpoint {endpoint}, but with a certificate, that host requires TLS. Change it to \
             http://127.0.0.1:{port}, or to https:// with the certificate's name",
            path.display()
        )
    })
}

/// The last value of a variable in an environment file, with or without `export` and quotes.
fn variable(text: &str, name: &str) -> Option<String> {
    let lines = text.lines().map(|line| line.trim().trim_start_matches("export ").trim_start());
    let mut values = lines.filter_map(|line| line.strip_prefix(name)?.trim_start().strip_prefix('='));
    let value = values.next_back()?.trim_start();
    // A comment can follow a quoted value. In an unquoted one, `#` can be part of a secret.
    let mut before_comments = value.match_indices(" #").map(|(end, _)| value[..end].trim_end());
    let quoted = before_comments.find(|start| unquote(start) != *start);
    let value = quoted.unwrap_or(value);
    Some(match value.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
        Some(content) => content.replace(ESCAPED_QUOTE, "'"),
        None => unquote(value).trim_matches(['"', '\'']).to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::*;

    proptest! {
        /// Imported secrets can contain spaces, quotes and other characters that a shell interprets.
        #[test]
        fn any_access_key_round_trips(id in "[A-Za-z0-9]{1,128}", secret in "[A-Za-z0-9+/=]{1,128}|[ -~]{1,128}") {
            let home = tempfile::tempdir().unwrap();
            let path = home.path().join("credentials.env");
            let key = NewKey { id: AccessKey(id), secret: Secret(secret) };
            write(&path, &key, "http://127.0.0.1:3900", "us-east-1", None).unwrap();
            let stored = read(&path).unwrap().unwrap();
            prop_assert_eq!((stored.id, stored.secret.0), (key.id, key.secret.0));
        }
    }

    #[test]
    fn generated_and_handwritten_credentials_are_parsed() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("credentials.env");
        assert!(read(&path).unwrap().is_none());
        let key = NewKey { id: AccessKey("TK1".to_owned()), secret: Secret("hidden".to_owned()) };
        write(&path, &key, "http://127.0.0.1:3900", "us-east-1", None).unwrap();
        let stored = read(&path).unwrap().unwrap();
        assert_eq!((stored.id, stored.secret), (key.id, key.secret));
        let handwritten = "# mine\nexport AWS_ACCESS_KEY_ID=\"A\"\nAWS_SECRET_ACCESS_KEY = 'B' # new\n";
        secret_file::write(&path, handwritten.as_bytes()).unwrap();
        assert_eq!(read(&path).unwrap().unwrap().secret.0, "B");
        secret_file::write(&path, b"AWS_ACCESS_KEY_ID=A\n").unwrap();
        assert!(matches!(read(&path), Err(SecretFileError::Malformed { .. })));
    }
}
