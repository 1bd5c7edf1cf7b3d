//! Ends the waiting long polls of K2V when their access key, their grant or their bucket is deleted, or their session
//! ends.
//!
//! The polls of one key in one bucket share a task, which repeats their lookups in the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::rt::Executor as _;
use hyper_util::rt::TokioExecutor;
use tokio::sync::watch;
use tokio::time::sleep;
use trellis_locks::{Mutex, MutexGuard};

use super::Backend;
use crate::access::identity::Identity;
use crate::auth::token;
use crate::bucket::{AccessKey, Action, BucketId, BucketInfo, BucketName, Caller, access};
use crate::error::StoreError;
use crate::http::error::{Code, S3Error};
use crate::s3::request::S3Request;
use crate::session::Rejection;
use crate::store::SessionError;

/// The interval between two checks of a grant grows by one second per this many watched grants, to limit the store's
/// load.
const CHECKS_PER_S: usize = 20;
const CHECK_INTERVAL_MAX_S: usize = 10;

/// The access key and the bucket on which the authorisation of a poll depends. This file calls the pair a *grant*.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Grant {
    /// The caller, whose permissions apply.
    key: AccessKey,
    /// The key that has `secret`, unless a session has it. It differs from `key` if it signs as a user.
    signing_key: AccessKey,
    secret: String,
    session: Option<SessionToken>,
    /// The fingerprint of the key's policies.
    policies: Option<u64>,
    /// Whether the key has a permission in the bucket. Otherwise its policies allow the poll.
    has_permission: bool,
    /// The name in the request, which can be an alias.
    bucket_name: BucketName,
    bucket: BucketId,
}

/// The temporary credentials of a poll, whose parent is the signing key of the grant.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SessionToken {
    key: AccessKey,
    token: String,
    expires_ms: u64,
}

type Channels = BTreeMap<Arc<Grant>, watch::Sender<Option<S3Error>>>;

/// The grants of all waiting polls, each with a channel for the error that ends them.
#[derive(Default)]
pub(super) struct Grants(Mutex<Channels>);

/// Watches for the revocation of one poll's grant.
pub(super) struct Revocation {
    grant: Arc<Grant>,
    error: watch::Receiver<Option<S3Error>>,
}

impl Grants {
    fn lock(&self) -> MutexGuard<'_, Channels> {
        self.0.lock()
    }
}

impl Revocation {
    /// Starts to watch the grant of a request that has been authorised.
    pub(super) fn watch(server: &Arc<Backend>, request: &S3Request, bucket: &BucketInfo) -> Result<Self, S3Error> {
        let (Caller::Key(key), Some(credential), Some(bucket_name)) =
            (&request.caller, &request.credential, request.target.bucket())
        else {
            return Err(Code::AccessDenied.into());
        };
        let grant = Arc::new(Grant {
            key: key.clone(),
            signing_key: credential.user_key.as_ref().map_or(key, |user_key| &user_key.id).clone(),
            secret: credential.secret.0.clone(),
            session: SessionToken::of(request)?,
            policies: request.identity.as_deref().map(Identity::fingerprint),
            has_permission: access(&request.caller, bucket).allows(Action::Read),
            bucket_name: bucket_name.clone(),
            bucket: bucket.id,
        });
        let mut channels = server.grants.lock();
        if let Some((grant, sender)) = channels.get_key_value(&grant) {
            let grant = Arc::clone(grant);
            let error = sender.subscribe();
            return Ok(Revocation { grant, error });
        }
        let (sender, error) = watch::channel(None);
        channels.insert(Arc::clone(&grant), sender.clone());
        TokioExecutor::new().execute(check_repeatedly(Arc::clone(server), Arc::clone(&grant), sender));
        Ok(Revocation { grant, error })
    }

    /// Waits until the grant is revoked, and returns the error for the client.
    pub(super) async fn occurred(&mut self) -> S3Error {
        let _ = self.error.changed().await;
        let error = self.error.borrow().clone();
        error.unwrap_or_else(|| Code::SlowDown.into())
    }

    /// Fails if the grant has been revoked. A poll calls this before it returns data.
    pub(super) async fn check(&self, server: &Backend) -> Result<(), S3Error> {
        Box::pin(self.grant.check(server)).await
    }
}

impl SessionToken {
    fn of(request: &S3Request) -> Result<Option<SessionToken>, S3Error> {
        let Some(session) = request.body.raw_body.details.session() else {
            return Ok(None);
        };
        let token = token::find(&request.headers, &request.query, session.key.as_str())?;
        Ok(Some(SessionToken {
            key: session.key.clone(),
            token: token.ok_or(Code::InvalidToken)?.to_owned(),
            expires_ms: session.expires_ms,
        }))
    }

    fn has_expired(&self, server: &Backend) -> bool {
        (server.config.clock)().seconds() >= self.expires_ms.div_ceil(1000).cast_signed()
    }
}

impl Grant {
    /// Fails only if the store reports that the key, its permission or the bucket is gone. An outage does not end
    /// polls.
    async fn check(&self, server: &Backend) -> Result<(), S3Error> {
        let denied = |message: &'static str| Err(S3Error::with(Code::AccessDenied, message));
        let signer = match &self.session {
            None => server.store.signer(&self.signing_key).await,
            Some(session) => match server.store.session_signer(&session.key, &session.token).await {
                Ok(found) => Ok(Some(found.signer)),
                Err(SessionError::Rejected(rejection)) => return Err(rejection.into()),
                Err(SessionError::Store(_)) if session.has_expired(server) => return Err(Rejection::Expired.into()),
                Err(SessionError::Store(error)) => Err(error),
            },
        };
        if let Ok(signer) = signer {
            let Some(signer) = signer.filter(|signer| signer.credential.secret.0 == self.secret) else {
                return denied("The access key was deleted, disabled, expired or rotated while the poll was waiting.");
            };
            if signer.identity.as_deref().map(Identity::fingerprint) != self.policies {
                let message = "The policies of the access key changed while the poll was waiting. Repeat the poll.";
                return Err(S3Error::with(Code::SlowDown, message));
            }
        }
        match server.store.bucket(&self.bucket_name).await {
            Ok(bucket) if bucket.id == self.bucket => {
                if !self.has_permission || access(&Caller::Key(self.key.clone()), &bucket).allows(Action::Read) {
                    Ok(())
                } else {
                    denied("The access key lost its permission to read while the poll was waiting.")
                }
            }
            Ok(_) | Err(StoreError::NoSuchBucket) => Err(Code::NoSuchBucket.into()),
            Err(_) => Ok(()),
        }
    }
}

/// Checks a grant until it is revoked, or no poll has it any more.
async fn check_repeatedly(server: Arc<Backend>, grant: Arc<Grant>, sender: watch::Sender<Option<S3Error>>) {
    loop {
        let interval_s = (1 + server.grants.lock().len() / CHECKS_PER_S).min(CHECK_INTERVAL_MAX_S);
        let check = async {
            sleep(Duration::from_secs(interval_s as u64)).await;
            grant.check(&server).await.err()
        };
        let error = tokio::select! {
            error = check => error,
            () = sender.closed() => None,
        };
        let mut channels = server.grants.lock();
        if error.is_some() || sender.is_closed() {
            channels.remove(&grant);
            sender.send_replace(error);
            return;
        }
    }
}
