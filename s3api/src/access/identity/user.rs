//! The values that distinguish a session from its key or role. A *user* is the holder of a provider's token.
//!
//! A session has its own `aws:userid`, and that of a user also has its own `aws:username`. A statement that excludes the
//! key or role must exclude its sessions too, so such statements are also evaluated [without](SessionFacts::without)
//! these values.

use std::borrow::Cow;

use super::{Identity, Session};
use crate::access::budget::Evaluation;
use crate::access::facts::{Facts, Key, Source};
use crate::bucket::AccessKey;

/// The entry of [`Session::claims`] with the user's name. No kept claim has a control character in its name.
const USER: &str = "\0user";

impl Session {
    /// The entry of [`Session::claims`] that is present if the provider has verified the claim `email`.
    pub const EMAIL_VERIFIED: &'static str = "\0verified";

    /// Makes this the session of the user with this subject at a provider.
    #[must_use]
    pub fn with_user(mut self, provider: &str, subject: &str) -> Session {
        // With a slash, the folder of one user could be inside that of another.
        let subject = subject.replace('%', "%25").replace('/', "%2F");
        self.claims.insert(USER.to_owned(), vec![format!("{provider}:{subject}")]);
        self
    }
}

impl Identity {
    /// The `aws:username` of a user, which is `PROVIDER:SUBJECT`; `None` for other callers.
    pub fn user(&self) -> Option<&str> {
        self.session.as_ref()?.claims.get(USER)?.first().map(String::as_str)
    }

    /// The ID by which a user owns objects, which is `ROLE_ID:PROVIDER:SUBJECT`; `None` for other callers.
    pub fn user_id(&self) -> Option<AccessKey> {
        self.user().map(|user| AccessKey(format!("{}:{user}", self.id)))
    }

    /// The values of a condition key, if the session has its own.
    fn session_values(&self, key: &Key) -> Option<Vec<Cow<'_, str>>> {
        let session = self.session.as_ref()?;
        match key.source() {
            Some(Source::CallerName) => Some(vec![Cow::Borrowed(self.user()?)]),
            Some(Source::Caller) => {
                let named = (!session.name.is_empty()).then(|| format!("{}:{}", self.id, session.name));
                let ids = [self.user_id().map(|id| id.0), Some(self.id.clone()), named];
                Some(ids.into_iter().flatten().map(Cow::Owned).collect())
            }
            Some(_) | None => {
                let is_email = key.is_claim("jwt:email") && self.user().is_some();
                (is_email && !session.claims.contains_key(Session::EMAIL_VERIFIED)).then(Vec::new)
            }
        }
    }
}

/// The values of a condition key for the caller of a request, including its session.
pub(in crate::access) fn caller_values<'f>(facts: &'f dyn Facts, key: &Key) -> Vec<Cow<'f, str>> {
    let own = facts.session().and_then(|identity| identity.session_values(key));
    own.unwrap_or_else(|| facts.values(key))
}

/// The facts of a request, with or without the session of its caller.
pub(in crate::access) struct SessionFacts<'f> {
    session: Option<&'f Identity>,
    request: &'f dyn Facts,
}

impl<'f> SessionFacts<'f> {
    pub(in crate::access) fn new(caller: Option<&'f Identity>, request: &'f dyn Facts) -> Self {
        let session = caller.filter(|caller| caller.session.is_some());
        SessionFacts { session, request }
    }

    /// The caller has the name and the ID of its key or role, and an email address counts even if it is unverified.
    pub(in crate::access) fn without(request: &'f dyn Facts) -> Self {
        SessionFacts::new(None, request)
    }
}

impl Facts for SessionFacts<'_> {
    fn values(&self, key: &Key) -> Vec<Cow<'_, str>> {
        self.request.values(key)
    }

    fn session(&self) -> Option<&Identity> {
        self.session
    }

    fn spend(&self, steps: usize) -> bool {
        self.request.spend(steps)
    }

    fn evaluation(&self) -> Option<&Evaluation> {
        self.request.evaluation()
    }

    fn caches_conditions(&self) -> bool {
        self.request.caches_conditions()
    }
}
