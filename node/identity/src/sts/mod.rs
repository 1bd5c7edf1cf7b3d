//! The actions of STS, and the dispatch of all requests in the [query protocol](trellis_s3api::front::query_protocol).

mod options;

use tracing::{debug, info};
use trellis_s3api::access::identity::authorize_service;
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::front::query_protocol::{
    QueryError, QueryFuture, QueryHandler, QueryRequest, QueryService, QuerySigner, Xml, iso_time,
};
use trellis_s3api::session::{DURATION_MAX_S, Session, Source};
use trellis_store::{ClusterStore, IssueError, TemporaryCredentials};

use crate::{Identity, arn, iam};
pub use options::SessionOptions;

const ACTIONS: [&str; 4] = ["AssumeRole", "AssumeRoleWithWebIdentity", "GetCallerIdentity", "GetSessionToken"];
/// The role name that stands for the caller's own access key. AWS's SDKs require a role in AssumeRole.
pub(crate) const OWN_KEY_ROLE: &str = "self";
/// The name of a session whose client has sent none, as MinIO's clients do.
const DEFAULT_NAME: &str = "session";
/// There are no accounts, but clients expect twelve digits.
const ACCOUNT: &str = "000000000000";

impl QueryHandler for Identity {
    fn operation(&self, service: QueryService, action: &str) -> Option<&'static str> {
        let actions: &[&[&'static str]] = match service {
            QueryService::Sts => &[&ACTIONS],
            QueryService::Iam => iam::ACTIONS,
        };
        actions.iter().copied().flatten().copied().find(|name| *name == action)
    }

    fn call<'a>(&'a self, request: &'a QueryRequest) -> QueryFuture<'a> {
        Box::pin(async move {
            match (request.service, request.action) {
                (QueryService::Iam, _) => self.iam(request).await,
                (QueryService::Sts, "AssumeRole") => assume_role(self, request).await,
                (QueryService::Sts, "AssumeRoleWithWebIdentity") => self.assume_role_with_web_identity(request).await,
                (QueryService::Sts, "GetSessionToken") => get_session_token(self.store(), request).await,
                (QueryService::Sts, _) => Ok(caller_identity(signer(request)?)),
            }
        })
    }
}

async fn assume_role(identity: &Identity, request: &QueryRequest) -> Result<Xml, QueryError> {
    let store = identity.store();
    let signer = key_signer(request)?;
    let options = SessionOptions::parse(&request.parameters)?;
    let name = options.name.clone().unwrap_or_else(|| DEFAULT_NAME.to_owned());
    let role_arn = options.role_arn.as_deref();
    let Some(role_arn) = role_arn.filter(|role_arn| !is_own_key(role_arn)) else {
        let user = assumed_role_user(&signer.key, OWN_KEY_ROLE, &name);
        let credentials = issue_for_own_key(store, request, name, options).await?;
        return Ok(credentials.element("AssumedRoleUser", user));
    };
    let role = identity.role_for_key(role_arn, request).await.map_err(|mut error| {
        if error.code == "AccessDenied" {
            error.message += " For a session of the access key itself, as on MinIO, use arn:aws:iam:::role/self.";
        }
        error
    })?;
    let duration_s = options.duration_within(role.max_duration_s)?;
    let source = store.calling_key(&signer.key, &signer.secret);
    let mut session = Session::new(AccessKey(role.id), name, source);
    session.policy = options.policy;
    issue(store, session, duration_s, &role.name).await
}

/// Whether a `RoleArn` stands for the caller's own key. MinIO ignores it, so its clients send placeholders such as
/// `arn:xxx:xxx:xxx:xxxx`. A mistyped or deleted role must not count, because the key can have more access than the role.
pub(crate) fn is_own_key(role_arn: &str) -> bool {
    match arn::role_name(role_arn) {
        Some(name) => name == OWN_KEY_ROLE,
        None => !role_arn.contains(":iam:") && !role_arn.contains('/'),
    }
}

async fn get_session_token(store: &ClusterStore, request: &QueryRequest) -> Result<Xml, QueryError> {
    key_signer(request)?;
    let options = SessionOptions::parse(&request.parameters)?;
    issue_for_own_key(store, request, String::new(), options).await
}

/// Issues a session of the key that signed the request, and returns the element `Credentials`.
async fn issue_for_own_key(
    store: &ClusterStore,
    request: &QueryRequest,
    name: String,
    options: SessionOptions,
) -> Result<Xml, QueryError> {
    let signer = key_signer(request)?;
    let action = format!("sts:{}", request.action);
    let resource = format!("arn:aws:iam:::role/{OWN_KEY_ROLE}");
    authorize_service(signer.identity.as_deref(), &action, &resource, true, &request.context).map_err(|reason| {
        info!(key = %signer.key, action, reason, "request for a session denied");
        QueryError::access_denied(format!("The access key is not authorized to perform {action}."))
    })?;
    let duration_s = options.duration_within(DURATION_MAX_S)?;
    let mut session = Session::new(signer.key.clone(), name, Source::Parent);
    session.policy = options.policy;
    let credentials = store.issue_key_session(session, duration_s, &signer.secret).await;
    let credentials = credentials.map_err(issue_error)?;
    debug!(parent = %signer.key, key = %credentials.key, "session issued");
    Ok(credentials_xml(&credentials))
}

/// Issues a session of a role, and returns the elements `Credentials` and `AssumedRoleUser`.
pub(crate) async fn issue(
    store: &ClusterStore,
    session: Session,
    duration_s: u64,
    role_name: &str,
) -> Result<Xml, QueryError> {
    let user = assumed_role_user(&session.parent, role_name, &session.name);
    let name = session.name.clone();
    let subject = session.subject().map(str::to_owned);
    let credentials = store.issue_session(session, duration_s).await.map_err(issue_error)?;
    info!(role = role_name, session = name, subject, key = %credentials.key, duration_s, "session issued");
    Ok(credentials_xml(&credentials).element("AssumedRoleUser", user))
}

/// The result of GetCallerIdentity, which requires no permission.
fn caller_identity(signer: &QuerySigner) -> Xml {
    let key = &signer.key;
    let (user_id, arn) = match signer.session.as_deref().filter(|session| !session.name.is_empty()) {
        None => (key.to_string(), format!("arn:aws:iam:::user/{key}")),
        Some(session) => {
            let role = signer.identity.as_deref().filter(|identity| identity.is_role);
            let role_name = role.map_or(OWN_KEY_ROLE, |role| &role.name);
            (format!("{key}:{}", session.name), session_arn(role_name, &session.name))
        }
    };
    Xml::new().text("Arn", arn).text("UserId", user_id).text("Account", ACCOUNT)
}

fn signer(request: &QueryRequest) -> Result<&QuerySigner, QueryError> {
    request.signer.as_ref().ok_or_else(|| {
        let message = "Sign the request with an access key, for the service \"sts\".";
        QueryError::new(403, "MissingAuthenticationToken", message)
    })
}

/// The sender of a request for a session. It must not be a session, which could otherwise extend its own lifetime or
/// drop its session policy.
fn key_signer(request: &QueryRequest) -> Result<&QuerySigner, QueryError> {
    let signer = signer(request)?;
    match signer.session {
        None => Ok(signer),
        Some(_) => Err(QueryError::access_denied(format!(
            "Cannot call {} with session credentials; use an access key.",
            request.action
        ))),
    }
}

fn credentials_xml(credentials: &TemporaryCredentials) -> Xml {
    let content = Xml::new()
        .text("AccessKeyId", &credentials.key)
        .text("SecretAccessKey", &credentials.secret.0)
        .text("SessionToken", &credentials.token.0)
        .text("Expiration", iso_time(credentials.expires_ms));
    Xml::new().element("Credentials", content)
}

fn assumed_role_user(parent: &AccessKey, role_name: &str, name: &str) -> Xml {
    Xml::new().text("Arn", session_arn(role_name, name)).text("AssumedRoleId", format_args!("{parent}:{name}"))
}

fn session_arn(role_name: &str, name: &str) -> String {
    format!("arn:aws:sts:::assumed-role/{role_name}/{name}")
}

fn issue_error(error: IssueError) -> QueryError {
    match error {
        IssueError::TooLarge { .. } => QueryError::new(400, "PackedPolicyTooLarge", error.to_string()),
        IssueError::NoParent => QueryError::access_denied(error.to_string()),
        IssueError::Store(error) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::is_own_key;

    #[test]
    fn placeholder_stands_for_the_key_but_a_mistyped_role_does_not() {
        assert!(is_own_key("arn:xxx:xxx:xxx:xxxx") && is_own_key("arn:aws:iam:::role/self"));
        for role in ["ci", "arn:aws:iam:::role/ci", "arn:aws:iam:::ci", "arn:aws:aim:::role/ci"] {
            assert!(!is_own_key(role), "{role}");
        }
    }
}
