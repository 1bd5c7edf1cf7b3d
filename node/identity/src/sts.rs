//! The actions of STS, and the dispatch of all requests in the [query protocol](trellis_s3api::front::query_protocol).

use tracing::{debug, info};
use trellis_s3api::access::identity::{IdentityPolicy, authorize_service};
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::front::query_protocol::{
    Parameters, QueryError, QueryFuture, QueryHandler, QueryRequest, QueryService, QuerySigner, Xml, iso_time,
};
use trellis_s3api::session::{DURATION_DEFAULT_S, DURATION_MAX_S, DURATION_MIN_S, Session, Source};
use trellis_store::{ClusterStore, IssueError, TemporaryCredentials};

use crate::{Identity, arn, iam};

const ACTIONS: [&str; 4] = ["AssumeRole", "AssumeRoleWithWebIdentity", "GetCallerIdentity", "GetSessionToken"];
/// The role name that stands for the caller's own access key. AWS's SDKs require a role in AssumeRole.
pub(crate) const OWN_KEY_ROLE: &str = "self";
/// The name of a session whose client has sent none, as MinIO's clients do.
const DEFAULT_NAME: &str = "session";
/// There are no accounts, but clients expect twelve digits.
const ACCOUNT: &str = "000000000000";

impl QueryHandler for Identity {
    fn operation(&self, service: QueryService, action: &str) -> Option<&'static str> {
        match service {
            QueryService::Sts => ACTIONS.into_iter().find(|name| *name == action),
            QueryService::Iam => iam::actions::find(action).map(|action| action.name),
        }
    }

    fn call<'a>(&'a self, request: &'a QueryRequest) -> QueryFuture<'a> {
        Box::pin(async move {
            match (request.service, request.action) {
                (QueryService::Iam, _) => self.iam(request).await,
                (QueryService::Sts, "AssumeRole") => assume_role(self, request).await,
                (QueryService::Sts, "AssumeRoleWithWebIdentity") => self.assume_role_with_web_identity(request).await,
                (QueryService::Sts, "GetSessionToken") => get_session_token(self.store(), request).await,
                (QueryService::Sts, _) => caller_identity(self.store(), signer(request)?).await,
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
    let source = store.calling_key(&signer.signing_key, &signer.secret);
    let mut session = Session::new(AccessKey(role.id), name, source);
    session.policy = options.policy;
    issue(store, session, duration_s, &role.name, Some(signer)).await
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
    let mut session = Session::new(signer.signing_key.clone(), name, Source::Parent);
    session.policy = options.policy;
    let credentials = store.issue_key_session(session, duration_s, &signer.secret).await;
    let credentials = credentials.map_err(issue_error)?;
    debug!(parent = %signer.signing_key, user = %signer.key, key = %credentials.key, "session issued");
    Ok(credentials_xml(&credentials))
}

/// Issues a session of a role, and returns the elements `Credentials` and `AssumedRoleUser`. A web identity has no `signer`.
pub(crate) async fn issue(
    store: &ClusterStore,
    session: Session,
    duration_s: u64,
    role_name: &str,
    signer: Option<&QuerySigner>,
) -> Result<Xml, QueryError> {
    let user = assumed_role_user(&session.parent, role_name, &session.name);
    let name = session.name.clone();
    let subject = session.subject().map(str::to_owned);
    let credentials = store.issue_session(session, duration_s).await.map_err(issue_error)?;
    let caller = signer.filter(|signer| signer.key != signer.signing_key).map(|signer| signer.key.as_str());
    info!(role = role_name, session = name, subject, user = caller, key = %credentials.key, duration_s, "session issued");
    Ok(credentials_xml(&credentials).element("AssumedRoleUser", user))
}

/// The result of GetCallerIdentity, which requires no permission.
async fn caller_identity(store: &ClusterStore, signer: &QuerySigner) -> Result<Xml, QueryError> {
    let key = &signer.key;
    let (user_id, arn) = match signer.session.as_deref().filter(|session| !session.name.is_empty()) {
        None if signer.signing_key == *key => (key.to_string(), arn::of_user(key.as_str())),
        None => {
            let name = store.access_keys.key_uncached(key).await?.map(|user| user.name);
            let name = name.filter(|name| !name.is_empty()).unwrap_or_else(|| key.to_string());
            (key.to_string(), arn::of_user(&name))
        }
        Some(session) => {
            let role = signer.identity.as_deref().filter(|identity| identity.is_role);
            let role_name = role.map_or(OWN_KEY_ROLE, |role| &role.name);
            (format!("{key}:{}", session.name), session_arn(role_name, &session.name))
        }
    };
    Ok(Xml::new().text("Arn", arn).text("UserId", user_id).text("Account", ACCOUNT))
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

// The parameters that all requests for a session share.

/// The maximum length of a session policy, as on AWS.
const POLICY_MAX_CHARACTERS: usize = 2048;
/// Parameters that would restrict or protect a session, so that it is not safe to ignore them, with their alternatives.
const UNSUPPORTED: [(&str, &str); 6] = [
    ("PolicyArns", "send the session policy in the parameter Policy"),
    ("Tags", "restrict the session with the parameter Policy"),
    ("TransitiveTagKeys", "restrict the session with the parameter Policy"),
    ("ProvidedContexts", "restrict the session with the parameter Policy"),
    ("SerialNumber", "MFA is available only through an identity provider"),
    ("TokenCode", "MFA is available only through an identity provider"),
];

/// The validated parameters of a request for a session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionOptions {
    /// `RoleArn`.
    pub role_arn: Option<String>,
    /// `RoleSessionName`.
    pub name: Option<String>,
    /// `DurationSeconds`.
    pub duration_s: Option<u64>,
    /// `Policy`, without insignificant white space, which would lengthen every request of the session.
    pub policy: Option<String>,
}

impl SessionOptions {
    /// Validates the parameters.
    pub fn parse(parameters: &Parameters) -> Result<Self, QueryError> {
        // SDKs send an empty list as its name without a value.
        for name in parameters.names().filter(|name| parameters.get(name).is_some()) {
            let list = name.split('.').next();
            if let Some((name, advice)) = UNSUPPORTED.iter().find(|(unsupported, _)| Some(*unsupported) == list) {
                let message = format!("The parameter {name} is not supported; {advice}.");
                return Err(QueryError::validation(message));
            }
        }
        // An empty policy is an error, because a session without a policy would have all permissions of its parent.
        let has_policy = parameters.names().any(|name| name == "Policy");
        let policy = has_policy.then(|| parse_policy(parameters.get("Policy").unwrap_or_default()));
        Ok(SessionOptions {
            role_arn: parameters.get("RoleArn").map(str::to_owned),
            name: parameters.get("RoleSessionName").map(parse_name).transpose()?,
            duration_s: parameters.get("DurationSeconds").map(parse_duration).transpose()?,
            policy: policy.transpose()?,
        })
    }

    /// The duration of the session, if it does not exceed the maximum of the role.
    pub fn duration_within(&self, max_s: u64) -> Result<u64, QueryError> {
        match self.duration_s {
            None => Ok(DURATION_DEFAULT_S.min(max_s)),
            Some(duration_s) if duration_s <= max_s => Ok(duration_s),
            Some(_) => Err(QueryError::validation(format!(
                "The requested DurationSeconds exceeds the MaxSessionDuration set for this role, which is {max_s}."
            ))),
        }
    }
}

fn parse_name(name: &str) -> Result<String, QueryError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
    if (2..=64).contains(&name.len()) && name.bytes().all(is_allowed) {
        Ok(name.to_owned())
    } else {
        Err(QueryError::validation(
            "RoleSessionName must consist of 2 to 64 letters, digits and the characters _+=,.@-",
        ))
    }
}

fn parse_duration(text: &str) -> Result<u64, QueryError> {
    let duration_s = text.parse().ok();
    let duration_s = duration_s.filter(|seconds| (DURATION_MIN_S..=DURATION_MAX_S).contains(seconds));
    duration_s.ok_or_else(|| {
        let message = format!("DurationSeconds must be a number from {DURATION_MIN_S} to {DURATION_MAX_S}.");
        QueryError::validation(message)
    })
}

fn parse_policy(text: &str) -> Result<String, QueryError> {
    if text.chars().nth(POLICY_MAX_CHARACTERS).is_some() {
        let message = format!("The session policy is longer than {POLICY_MAX_CHARACTERS} characters.");
        return Err(QueryError::new(400, "PackedPolicyTooLarge", message));
    }
    match IdentityPolicy::parse(text) {
        Ok(_) => Ok(without_white_space(text)),
        Err(error) => Err(QueryError::new(400, "MalformedPolicyDocument", error.to_string())),
    }
}

/// Removes the white space outside the strings of valid JSON.
fn without_white_space(json: &str) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let is_significant = |character: &char| {
        is_in_string ^= *character == '"' && !is_escaped;
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(is_significant).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholder_stands_for_the_key_but_a_mistyped_role_does_not() {
        assert!(is_own_key("arn:xxx:xxx:xxx:xxxx") && is_own_key("arn:aws:iam:::role/self"));
        for role in ["ci", "arn:aws:iam:::role/ci", "arn:aws:iam:::ci", "arn:aws:aim:::role/ci"] {
            assert!(!is_own_key(role), "{role}");
        }
    }

    fn parse(name: &str, value: &str) -> Result<SessionOptions, &'static str> {
        let parameters = Parameters::from_iter([(name.to_owned(), value.to_owned())]);
        SessionOptions::parse(&parameters).map_err(|error| error.code)
    }

    #[test]
    fn invalid_and_unsupported_parameters_get_the_errors_of_aws() {
        for (name, value, code) in [
            ("DurationSeconds", "899", "ValidationError"),
            ("DurationSeconds", "43201", "ValidationError"),
            ("DurationSeconds", "-1", "ValidationError"),
            ("RoleSessionName", "a", "ValidationError"),
            ("RoleSessionName", "a/b", "ValidationError"),
            ("PolicyArns.member.1.arn", "arn", "ValidationError"),
            ("Tags.member.1.Key", "team", "ValidationError"),
            ("TokenCode", "123456", "ValidationError"),
            ("Policy", "", "MalformedPolicyDocument"),
            ("Policy", "{}", "MalformedPolicyDocument"),
            ("Policy", &" ".repeat(2049), "PackedPolicyTooLarge"),
        ] {
            assert_eq!(parse(name, value), Err(code), "{name}={value}");
        }
        assert_eq!(parse("Tags", ""), Ok(SessionOptions::default()));
    }

    #[test]
    fn duration_is_limited_by_the_role() {
        let options = parse("DurationSeconds", "7200").unwrap();
        assert_eq!(options.duration_within(7200), Ok(7200));
        assert!(options.duration_within(7199).is_err());
        assert_eq!(SessionOptions::default().duration_within(900), Ok(900));
    }

    #[test]
    fn white_space_is_kept_only_in_strings() {
        let json = "{ \"a b\" :\n[ \"c \\\" d\" , \"e\\\\\" , \" \" ] }";
        assert_eq!(without_white_space(json), r#"{"a b":["c \" d","e\\"," "]}"#);
    }
}
