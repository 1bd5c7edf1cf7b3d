//! Trades the token of a provider for a session: AssumeRoleWithWebIdentity, and the last step of console sign-in.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use trellis_locks::Mutex;
use trellis_s3api::access::identity::{self, Context};
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::front::query_protocol::{QueryError, QueryRequest, Xml, iso_time};
use trellis_s3api::session::{DURATION_DEFAULT_S, Session, Source};

use crate::assume_role::condition_values;
use crate::error::DenialKind;
use crate::jwt::{self, Claims, Token};
use crate::trust::Applicant;
use crate::{Identity, IdentityError, Provider, Role, arn, sts};

/// The claims that every session keeps.
const STANDARD_CLAIMS: [&str; 3] = ["iss", "sub", "aud"];
const SESSION_NAME_MAX_CHARS: usize = 64;
/// Anyone can send tokens. Without a limit, they could make the log collector drop other lines.
const REJECTIONS_PER_WINDOW: u64 = 60;
const REJECTION_WINDOW: Duration = Duration::from_secs(60);

/// The options of a console sign-in.
#[derive(Debug, Clone, Default)]
pub struct SessionOptions {
    /// The name or the ARN of the role. The default is the provider's mapped or default role.
    pub role: Option<String>,
    /// The name of the session. The default is the subject. Characters that a name cannot have are replaced.
    pub name: Option<String>,
    /// The default is one hour. The maximum of the role applies.
    pub duration_s: Option<u64>,
    /// A session policy that has been validated.
    pub policy: Option<String>,
    /// The condition keys of the request, for the trust policy.
    pub context: Context,
}

/// The credentials of a new session.
#[derive(Clone)]
pub struct WebSession {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The session token.
    pub session_token: String,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// The name of the role.
    pub role: String,
    /// The ID of the role as an access key.
    pub role_id: String,
    /// The name of the session.
    pub name: String,
    /// The claim `sub`.
    pub subject: String,
    /// The first registered audience of the token.
    pub audience: String,
}

/// A session that the trust policy allows, and that has not been issued yet.
pub(crate) struct Admission {
    pub(crate) role: Role,
    /// The statement of the trust policy that allows it.
    pub(crate) statement: String,
    pub(crate) session: Session,
    subject: String,
    audience: String,
}

/// Limits the rate at which rejections are logged.
#[derive(Default)]
pub(crate) struct RejectionLog(Mutex<Window>);

#[derive(Default)]
struct Window {
    start: Duration,
    logged: u64,
    omitted: u64,
}

impl Identity {
    /// Verifies a token that the node has fetched from this provider, and returns its claims.
    pub async fn verify(&self, provider: &Arc<Provider>, token: &str) -> Result<Claims, IdentityError> {
        let verify = async { self.verify_parsed(provider, Token::parse_fetched(token.trim())?).await };
        (verify.await).inspect_err(|error| self.log_rejection("sign-in", &provider.name, None, error))
    }

    /// Issues a session for verified claims, if the role trusts them.
    pub async fn issue(
        &self,
        provider: &Provider,
        claims: &Claims,
        options: SessionOptions,
    ) -> Result<WebSession, IdentityError> {
        let role = options.role.as_deref();
        let name = options.name.as_deref();
        let admission = self.admit(provider, claims, role, name, &options.context.values).await;
        let mut admission =
            admission.inspect_err(|error| self.log_rejection("sign-in", &provider.name, None, error))?;
        admission.session.policy = options.policy;
        let duration_s = options.duration_s.unwrap_or(DURATION_DEFAULT_S).min(admission.role.max_duration_s);
        let Admission { role, subject, .. } = admission;
        let name = admission.session.name.clone();
        let credentials = self.store().issue_session(admission.session, duration_s).await?;
        tracing::info!(role = role.name, session = name, subject, key = %credentials.key, duration_s, "session issued");
        Ok(WebSession {
            access_key_id: credentials.key.0,
            secret_access_key: credentials.secret.0,
            session_token: credentials.token.0,
            expires_ms: credentials.expires_ms,
            role: role.name,
            role_id: role.id,
            name,
            subject,
            audience: admission.audience,
        })
    }

    /// The STS action. A signature of the request, which some clients add, plays no part in it.
    pub(crate) async fn assume_role_with_web_identity(&self, request: &QueryRequest) -> Result<Xml, QueryError> {
        let options = sts::SessionOptions::parse(&request.parameters)?;
        let token = request.parameters.require("WebIdentityToken")?;
        let log =
            |caller: &str, error: &IdentityError| self.log_rejection(request.action, caller, request.address, error);
        let (provider, token) = self.provider_of(token).await.inspect_err(|error| log("unknown", error))?;
        let admit = async {
            let claims = self.verify_parsed(&provider, token).await?;
            let role = options.role_arn.as_deref();
            let name = options.name.as_deref();
            self.admit(&provider, &claims, role, name, &condition_values(request)).await
        };
        let mut admission = admit.await.inspect_err(|error| log(&provider.name, error))?;
        let duration_s = options.duration_within(admission.role.max_duration_s)?;
        admission.session.policy = options.policy;
        let result = sts::issue(self.store(), admission.session, duration_s, &admission.role.name, None).await?;
        Ok(result
            .text("SubjectFromWebIdentityToken", admission.subject)
            .text("Audience", admission.audience)
            .text("Provider", &provider.settings.issuer))
    }

    async fn provider_of<'t>(&self, token: &'t str) -> Result<(Arc<Provider>, Token<'t>), IdentityError> {
        let token = Token::parse(token)?;
        let issuer = token.issuer()?;
        let provider = self.find_provider(&|provider| provider.settings.issuer == issuer).await?;
        let provider =
            provider.ok_or_else(|| jwt::invalid(format!("no provider has the issuer {}", jwt::quoted(issuer))))?;
        Ok((provider, token))
    }

    async fn verify_parsed(&self, provider: &Arc<Provider>, token: Token<'_>) -> Result<Claims, IdentityError> {
        token.check_issuer(&provider.settings.issuer)?;
        self.check_signature(provider, &token).await?;
        token.check_lifetime(self.now_ms())?;
        provider.settings.accepted_audiences(&token.claims)?;
        jwt::subject(&token.claims)?;
        Ok(token.claims)
    }

    /// Evaluates the trust policy of a role for verified claims.
    pub(crate) async fn admit(
        &self,
        provider: &Provider,
        claims: &Claims,
        role: Option<&str>,
        session_name: Option<&str>,
        request: &[(String, String)],
    ) -> Result<Admission, IdentityError> {
        let settings = &provider.settings;
        let subject = jwt::subject(claims)?.to_owned();
        let audiences = settings.accepted_audiences(claims)?;
        let mut claims = claims.clone();
        claims.insert("aud".to_owned(), audiences.clone().into());
        let no_role = || IdentityError::Invalid("the provider has no default role, so RoleArn is required".to_owned());
        let role = role.map(str::to_owned).or_else(|| settings.role_for(&claims)).ok_or_else(no_role)?;
        let role = self.requested_role(&role).await?;
        let applicant = Applicant::WebIdentity { issuer: arn::issuer_name(&settings.issuer), claims: &claims };
        let statement = role.check_trust(applicant, &self.with_time(request))?;
        let session = new_session(provider, &role, &claims, session_name)?;
        Ok(Admission { role, statement, session, subject, audience: audiences.into_iter().next().unwrap_or_default() })
    }

    /// Adds the condition keys for the time, unless the request has them.
    fn with_time(&self, request: &[(String, String)]) -> Vec<(String, String)> {
        let mut values = request.to_vec();
        let now_ms = self.now_ms();
        for (key, value) in [("aws:CurrentTime", iso_time(now_ms)), ("aws:EpochTime", (now_ms / 1000).to_string())] {
            if request.iter().all(|(existing, _)| !existing.eq_ignore_ascii_case(key)) {
                values.push((key.to_owned(), value));
            }
        }
        values
    }

    /// Logs which check a request for a session has failed. `caller` is a provider or an access key.
    pub(crate) fn log_rejection(&self, action: &str, caller: &str, address: Option<IpAddr>, reason: &IdentityError) {
        let now = self.env().clock.monotonic();
        let mut window = self.0.rejections.0.lock();
        if now >= window.start + REJECTION_WINDOW {
            (window.start, window.logged) = (now, 0);
        }
        if window.logged == REJECTIONS_PER_WINDOW {
            window.omitted += 1;
            return;
        }
        window.logged += 1;
        let omitted_lines = Some(std::mem::take(&mut window.omitted)).filter(|count| *count > 0);
        drop(window);
        let address = address.map(tracing::field::display);
        tracing::warn!(action, caller, address, %reason, omitted_lines, "request for a session rejected");
    }
}

/// The session of a role for the holder of these claims. Its default name is the subject.
pub(crate) fn new_session(
    provider: &Provider,
    role: &Role,
    claims: &Claims,
    name: Option<&str>,
) -> Result<Session, IdentityError> {
    let settings = &provider.settings;
    let subject = jwt::subject(claims)?;
    let source = Source::Provider { name: provider.name.clone(), id: provider.id.clone(), subject: subject.to_owned() };
    let mut session = Session::new(AccessKey(role.id.clone()), valid_session_name(name.unwrap_or(subject)), source);
    // An unverified address is kept, because a `Deny` applies to it.
    session.claims = kept_claims(claims, &settings.claims);
    if session.claims.contains_key(jwt::EMAIL) && !jwt::is_unverified(claims, jwt::EMAIL) {
        session.claims.insert(identity::Session::EMAIL_VERIFIED.to_owned(), Vec::new());
    }
    let mappings = settings.mappings();
    let values = settings.group_values(claims);
    if !jwt::is_unverified(claims, settings.groups_claim()) {
        mappings.record(&mut session, &role.name, values);
    } else if values.iter().any(|value| mappings.contains(value)) {
        // A session without the mapped groups would escape their denials.
        return Err(IdentityError::Denied(DenialKind::UnverifiedEmail.because(jwt::UNVERIFIED_EMAIL)));
    }
    Ok(session)
}

fn kept_claims(claims: &Claims, names: &[String]) -> BTreeMap<String, Vec<String>> {
    let names = STANDARD_CLAIMS.into_iter().chain(names.iter().map(String::as_str));
    let kept = names.map(|name| (name.to_owned(), jwt::claim_values(claims, name)));
    kept.filter(|(_, values)| !values.is_empty()).collect()
}

fn valid_session_name(text: &str) -> String {
    let replace = |character: char| {
        if character.is_ascii_alphanumeric() || "_+=,.@-".contains(character) { character } else { '-' }
    };
    text.chars().take(SESSION_NAME_MAX_CHARS).map(replace).collect()
}
