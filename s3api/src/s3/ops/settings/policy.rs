//! Policies of buckets.

use hyper::StatusCode;
use hyper::header::CONTENT_TYPE;

use crate::access::PolicyRule;
use crate::access::policy::Policy;
use crate::bucket::AccessKey;
use crate::http::answer::{Answer, Content};
use crate::http::fault::{Code, Fault};
use crate::http::xml::document;
use crate::routing::operation::Operation;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::ops::action;
use crate::settings::{Setting, SettingsChange};
use crate::store::ObjectStore;
use crate::tags::{Tag, Tags};

pub(crate) async fn answer<S: ObjectStore>(
    door: &Door<S>,
    operation: &'static Operation,
    call: Call,
) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, action(operation)).await?;
    let settings = door.store.settings(&bucket).await?;
    let kept = settings.get(Setting::Policy);
    if operation.method == "GET" {
        let text = kept.ok_or(Code::NoSuchBucketPolicy)?;
        if operation.name == "GetBucketPolicy" {
            let mut answer = Answer::empty(StatusCode::OK).header(CONTENT_TYPE, "application/json");
            answer.content = Content::Short(text.to_owned().into());
            return Ok(answer);
        }
        let is_public = matches!(
            &settings.rules(&bucket).policy,
            PolicyRule::Known { is_public: true, .. }
        );
        let status = format!("<IsPublic>{is_public}</IsPublic>");
        return Ok(Answer::xml(document("PolicyStatus", &status)));
    }
    let origin = call.origin()?;
    let mut names = Tags::default();
    let text = match operation.method {
        "PUT" => {
            let document = call.body.document(&call.headers, door.config.xml_max_bytes).await?;
            let text = String::from_utf8(document.into());
            let text = text.map_err(|_| Fault::with(Code::MalformedPolicy, "The policy is not UTF-8"))?;
            let policy = Policy::parse(&text, &bucket.name);
            let policy = policy.map_err(|why| Fault::with(Code::MalformedPolicy, why.to_string()))?;
            names = names_in(door, &policy).await?;
            if settings.rules(&bucket).block.block_policy && policy.is_public() {
                let message = "Public policies are blocked by the BlockPublicPolicy setting of the bucket.";
                return Err(Fault::with(Code::AccessDenied, message));
            }
            Some(text)
        }
        _ => None,
    };
    let names = (!names.is_empty()).then(|| names.encode());
    if text.as_deref() != kept || names.as_deref() != settings.get(Setting::PolicyKeys) {
        let change = SettingsChange::from([(Setting::Policy, text), (Setting::PolicyKeys, names)]);
        door.store.change_settings(&origin, &bucket, change).await?;
    }
    Ok(Answer::empty(StatusCode::NO_CONTENT))
}

/// The names of access keys in a policy, with the ids that they stand for now: who gets the name later gets no rights by it.
async fn names_in<S: ObjectStore>(door: &Door<S>, policy: &Policy) -> Result<Tags, Fault> {
    let mut names = Vec::new();
    for key in policy.keys() {
        if door.store.credential(&AccessKey(key.to_owned())).await?.is_some() {
            continue;
        }
        let wrong = |why: &str| Fault::with(Code::MalformedPolicy, format!("Principal: {why} \"{key}\""));
        match door.store.keys_named(key).await?.as_slice() {
            [id] => names.push(Tag {
                key: key.to_owned(),
                value: id.0.clone(),
            }),
            [] => return Err(wrong("there is no access key with the id or name")),
            [_, ..] => return Err(wrong("several access keys have the name")),
        }
    }
    Ok(names.into_iter().collect())
}
