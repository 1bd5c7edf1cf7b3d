//! Authentication of browser POST forms. The credentials are form fields, and the signature covers the POST policy.

use std::ops::RangeInclusive;
use std::sync::Arc;

use super::post_policy::Policy;
use super::scheme::{ALGORITHM, split_credential};
use super::signature::SigningKey;
use super::token::{self, SECURITY_TOKEN};
use super::{Verifier, scope_problem, unknown_key, version_2};
use crate::access::identity::Identity;
use crate::bucket::{AccessKey, Caller, Credential};
use crate::http::clock::WallTime;
use crate::http::error::{Code, S3Error};
use crate::http::form::Fields;
use crate::object::PUT_MAX_BYTES;
use crate::session::{Rejection, Session};

/// The fields of a signed form, in the order in which S3 reports them as missing. The policy is last.
const VERSION_2: [&str; 3] = ["AWSAccessKeyId", "Signature", "Policy"];
const VERSION_4: [&str; 5] = ["X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Date", "X-Amz-Signature", "Policy"];

/// The result of authenticating a form.
pub(crate) struct SignedForm {
    pub(crate) caller: Caller,
    pub(crate) credential: Option<Credential>,
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) session: Option<Arc<Session>>,
    /// The allowed sizes of the file, in bytes.
    pub(crate) sizes: RangeInclusive<u64>,
}

/// The error for a missing required field.
pub(crate) fn missing(name: &'static str) -> S3Error {
    let text = format!(
        "Bucket POST must contain a field named '{name}'.  If it is specified, please check the order of the fields."
    );
    S3Error::argument(name, "", text)
}

/// Verifies the signature and the policy of a form. `fields` must include the bucket. `find_verifier` looks up the
/// access key with its session token.
pub(crate) async fn authenticate<'f, F: Future<Output = Result<Option<Verifier>, S3Error>>>(
    fields: &'f Fields,
    region: &str,
    now: WallTime,
    find_verifier: impl FnOnce(AccessKey, Option<&'f str>) -> F,
) -> Result<SignedForm, S3Error> {
    let token = fields.get(SECURITY_TOKEN).filter(|token| !token.is_empty());
    let (key, scope, signature, policy) =
        match (required_fields(fields, VERSION_4)?, required_fields(fields, VERSION_2)?) {
            (Some([algorithm, credential, date, signature, policy]), _) => {
                if algorithm != ALGORITHM {
                    let text = format!("X-Amz-Algorithm only supports \"{ALGORITHM}\"");
                    return Err(S3Error::argument("X-Amz-Algorithm", algorithm, text));
                }
                let invalid_credential = |text: String| S3Error::argument("X-Amz-Credential", credential, text);
                let malformed = "the Credential is mal-formed; expecting \"KEY/YYYYMMDD/REGION/s3/aws4_request\".";
                // Older versions of the AWS SDK for .NET end the credential with a slash.
                let trimmed = credential.strip_suffix('/').unwrap_or(credential);
                let (key, scope) = split_credential(trimmed).ok_or_else(|| invalid_credential(malformed.to_owned()))?;
                if let Some(text) = scope_problem(&scope, date, super::Service::S3, region) {
                    return Err(invalid_credential(text));
                }
                (key.to_owned(), Some(scope), signature, policy)
            }
            (None, Some([key, signature, policy])) => (key.to_owned(), None, signature, policy),
            (None, None) if token.is_some() => return Err(Rejection::NotTemporaryKey.into()),
            (None, None) => {
                return Ok(SignedForm {
                    caller: Caller::Anonymous,
                    credential: None,
                    identity: None,
                    session: None,
                    sizes: 0..=PUT_MAX_BYTES,
                });
            }
        };
    let token = token.map(|token| token::check(token.as_bytes(), &key)).transpose()?;
    let key = AccessKey(key);
    let verifier = find_verifier(key.clone(), token).await?;
    let verifier = verifier.ok_or_else(|| unknown_key(&key))?;
    let credential = &verifier.signer.credential;
    let is_valid = match scope {
        Some(scope) => SigningKey::derive(&credential.secret, &scope).matches(policy.as_bytes(), signature),
        None => version_2::is_valid_signature(signature, policy, &credential.secret),
    };
    if !is_valid {
        return Err(S3Error::new(Code::SignatureDoesNotMatch)
            .field("AWSAccessKeyId", key.as_str())
            .field("StringToSign", policy)
            .field("SignatureProvided", signature));
    }
    let sizes = Policy::parse(policy)?.check(fields, now)?;
    Ok(SignedForm {
        caller: Caller::Key(verifier.principal(key)),
        credential: Some(verifier.signer.credential),
        identity: verifier.signer.identity,
        session: verifier.session,
        sizes: *sizes.start()..=PUT_MAX_BYTES.min(*sizes.end()),
    })
}

/// Returns the values of all the named fields, of which the last is the policy. Returns `None` if the form has none of
/// the other fields, and an error if it has only some.
fn required_fields<'f, const N: usize>(
    fields: &'f Fields,
    names: [&'static str; N],
) -> Result<Option<[&'f str; N]>, S3Error> {
    let field = |name: &str| fields.get(&name.to_lowercase()).map(String::as_str);
    if names.iter().take(N - 1).all(|name| field(name).is_none()) {
        return Ok(None);
    }
    let mut values = [""; N];
    for (value, name) in values.iter_mut().zip(names) {
        *value = field(name).ok_or_else(|| missing(name))?;
    }
    Ok(Some(values))
}
