//! The web console: static files that are embedded in the binary. The pages sign their requests in the browser, so the
//! server keeps no sessions.

use std::sync::LazyLock;

use blake2::digest::consts::U16;
use blake2::{Blake2b, Digest};
use bytes::Bytes;
use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue, IF_NONE_MATCH,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use hyper::{Response, StatusCode};

/// The address of the project's repository, for the link to the manual. It is empty unless `Cargo.toml` sets it.
const REPOSITORY: (&str, &[u8]) = ("repository.txt", env!("CARGO_PKG_REPOSITORY").as_bytes());

/// Embeds files from the `files` directory as pairs of name and content, followed by [`REPOSITORY`].
macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_bytes!(concat!("files/", $name))),)* REPOSITORY]
    };
}

const FILES: &[(&str, &[u8])] = files![
    "acl.js"
    "addressing.js"
    "archive.js"
    "chart.js"
    "compare.js"
    "configuration.js"
    "confirm.js"
    "console.css"
    "copy.js"
    "counts.js"
    "filetypes.js"
    "form.js"
    "health.js"
    "icon.svg"
    "index.html"
    "input.js"
    "k2v.js"
    "listing.js"
    "main.js"
    "md5.js"
    "pages/aliases.js"
    "pages/bandwidth.js"
    "pages/bucket.js"
    "pages/buckets.js"
    "pages/check.js"
    "pages/cluster.js"
    "pages/coding.js"
    "pages/consistency.js"
    "pages/cors.js"
    "pages/credentials.js"
    "pages/delete.js"
    "pages/download.js"
    "pages/entities.js"
    "pages/entries.js"
    "pages/exposure.js"
    "pages/files.js"
    "pages/folders.js"
    "pages/groups.js"
    "pages/healing.js"
    "pages/history.js"
    "pages/identity.js"
    "pages/item.js"
    "pages/items.js"
    "pages/keys.js"
    "pages/leaving.js"
    "pages/lifecycle.js"
    "pages/lock.js"
    "pages/lockout.js"
    "pages/locked.js"
    "pages/manual.js"
    "pages/notifications.js"
    "pages/object.js"
    "pages/objects.js"
    "pages/overview.js"
    "pages/policies.js"
    "pages/preview.js"
    "pages/properties.js"
    "pages/providers.js"
    "pages/quota.js"
    "pages/removal.js"
    "pages/renewal.js"
    "pages/replacement.js"
    "pages/restore.js"
    "pages/roles.js"
    "pages/rules.js"
    "pages/ruleset.js"
    "pages/secret.js"
    "pages/settings.js"
    "pages/shards.js"
    "pages/share.js"
    "pages/sharing.js"
    "pages/signin.js"
    "pages/staged.js"
    "pages/templates.js"
    "pages/traffic.js"
    "pages/transfer.js"
    "pages/undelete.js"
    "pages/uploads.js"
    "pages/versioning.js"
    "pages/website.js"
    "pages/zones.js"
    "ruleset.js"
    "s3.js"
    "selection.js"
    "session.js"
    "sign.js"
    "sso.js"
    "text.js"
    "transfer.js"
    "ui.js"
    "unfinished.js"
    "uploads.js"
    "vendor/hooks.mjs"
    "vendor/htm.mjs"
    "vendor/licenses.txt"
    "vendor/preact.mjs"
    "vendor/sha256.mjs"
    "vendor/zip.mjs"
    "versions.js"
];

/// The content security policy. Pages may load from and connect to only this origin, and cannot be framed.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; media-src 'self'; \
     frame-src 'self'; connect-src 'self'; form-action 'none'; base-uri 'none'; frame-ancestors 'none'";

const HEADERS: [(HeaderName, &str); 5] = [
    // Browsers revalidate on every load, so that they never mix files of different versions.
    (CACHE_CONTROL, "no-cache"),
    (CONTENT_SECURITY_POLICY, POLICY),
    (REFERRER_POLICY, "no-referrer"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (X_FRAME_OPTIONS, "DENY"),
];

/// The ETag of every file. It changes when any of the files does.
static FILES_ETAG: LazyLock<HeaderValue> = LazyLock::new(|| {
    let mut hash = Blake2b::<U16>::new();
    for (name, content) in FILES {
        hash.update(name);
        hash.update(content);
    }
    let tag = format!("\"{}\"", trellis_s3api::object::hex(&hash.finalize()));
    HeaderValue::try_from(tag).expect("digits and quotes are valid in a header")
});

/// Serves the file at `path` below `/console/`, if it exists. `headers` are the request headers.
pub fn serve(path: &str, headers: &HeaderMap) -> Option<Response<Bytes>> {
    let path = if path.is_empty() { "index.html" } else { path };
    let (_, content) = FILES.iter().find(|(name, _)| *name == path)?;
    let is_cached = headers.get_all(IF_NONE_MATCH).iter().any(|tags| {
        let tags = tags.to_str().unwrap_or_default().split(',');
        tags.map(|tag| tag.trim().trim_start_matches("W/")).any(|tag| *FILES_ETAG == tag)
    });
    let mut response = Response::new(Bytes::from_static(if is_cached { b"" } else { content }));
    if is_cached {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    let response_headers = response.headers_mut();
    response_headers.insert(ETAG, FILES_ETAG.clone());
    response_headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type(path)));
    response_headers.extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
    Some(response)
}

fn content_type(path: &str) -> &'static str {
    match path.rsplit_once('.') {
        Some((_, "html")) => "text/html; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        Some((_, "txt")) => "text/plain; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    fn collect_names(directory: &Path, prefix: &str, files: &mut BTreeSet<String>) {
        for entry in std::fs::read_dir(directory).unwrap() {
            let entry = entry.unwrap();
            let name = format!("{prefix}{}", entry.file_name().to_str().unwrap());
            if entry.path().is_dir() {
                collect_names(&entry.path(), &format!("{name}/"), files);
            } else {
                files.insert(name);
            }
        }
    }

    #[test]
    fn every_console_file_is_embedded() {
        let mut files = BTreeSet::from([REPOSITORY.0.to_owned()]);
        collect_names(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/console/files"), "", &mut files);
        let embedded: BTreeSet<String> = FILES.iter().map(|(name, _)| (*name).to_owned()).collect();
        assert_eq!(files, embedded);
    }

    #[test]
    fn file_with_a_matching_etag_returns_not_modified() {
        let first = serve("", &HeaderMap::new()).unwrap();
        assert_eq!(first.status(), StatusCode::OK);
        assert!(first.body().starts_with(b"<!doctype html>"));
        assert_eq!(first.headers()[CONTENT_TYPE], "text/html; charset=utf-8");
        let if_none_match = format!("\"other\", W/{}", first.headers()[ETAG].to_str().unwrap());
        let headers = HeaderMap::from_iter([(IF_NONE_MATCH, HeaderValue::try_from(if_none_match).unwrap())]);
        let revalidated = serve("index.html", &headers).unwrap();
        assert_eq!((revalidated.status(), revalidated.body().len()), (StatusCode::NOT_MODIFIED, 0));
        assert!(serve("../mod.rs", &headers).is_none());
    }
}
