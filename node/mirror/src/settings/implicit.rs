//! The behaviour that MinIO and Garage have without any setting: reproduces it in Trellis, and links to the rest.

use hyper::Method;
use trellis_s3api::settings::compatibility::{Dialect, TAG};

use super::record::read_tags;
use super::{CORS, OWNERSHIP, PUBLIC_ACCESS_BLOCK, TAGGING, Value, WEBSITE, minio_policy};
use crate::bucket::{Reading, Subresource};
use crate::error::Result;
use crate::job::Job;
use crate::ledger::Subject;
use crate::object::tags;
use crate::xml::Element;

/// An origin that only a wildcard matches.
const PROBE_ORIGIN: &str = "trellis-mirror://probe.invalid";
/// MinIO exposes all response headers to scripts, but a CORS rule must name each.
const EXPOSED_HEADERS: &str = "Accept-Ranges Content-Disposition Content-Encoding Content-Range Date ETag Location \
                               x-amz-bucket-region x-amz-delete-marker x-amz-request-id x-amz-version-id";

impl Job {
    /// The kind of the source, if it is a bucket that applications use. The settings of a backup are those of its origin.
    pub(super) fn source_dialect(&self) -> Option<Dialect> {
        self.source.dialect.filter(|_| !self.source_marks.may_be_backup() && !self.options().backup)
    }

    /// The value of a setting, without the tag that this module manages.
    pub(super) fn explicit_value(&self, reading: &Reading) -> Option<Value> {
        match Value::of(reading)? {
            Value::Xml(mut document) if document.name == "Tagging" && self.source_dialect().is_some() => {
                for set in &mut document.children {
                    set.children.retain(|tag| tag.get("Key") != Some(TAG));
                }
                let has_tags = document.list("TagSet", "Tag").next().is_some();
                has_tags.then_some(Value::Xml(document))
            }
            value @ (Value::Xml(_) | Value::Json(_)) => Some(value),
        }
    }

    /// Applies the implicit settings once. The tag is written last, so a bucket that has it keeps any later changes.
    pub(super) async fn mirror_implicit_settings(&mut self) -> Result<()> {
        let Some(dialect) = self.source_dialect().filter(|dialect| self.destination.dialect != Some(*dialect)) else {
            return Ok(());
        };
        let tags = self.destination_marks.tags.as_ref();
        let mode = tags.and_then(|tags| tags.get(TAG)).cloned();
        let obstacle = match &mode {
            Some(mode) => (mode != dialect.name()).then_some("the tag trellis-compatibility has another value"),
            None => (!self.is_destination_trellis()).then_some("that store is not known to be Trellis"),
        };
        if let Some(obstacle) = obstacle {
            self.note_bucket(&format!(
                "The source ignores ACLs and the leading slash of a key. In the destination, an upload with public-read can \
                 fail or publish an object, and the slash can be part of the key, because {obstacle}."
            ));
            return Ok(());
        }
        if mode.is_none() && self.is_destination_in_use() {
            self.lose_setting(
                PUBLIC_ACCESS_BLOCK,
                "public-read uploads can fail or publish objects, because the destination had objects before the first run \
                 and keeps its settings. Pass --overwrite once, which also replaces conflicting objects, or see \
                 \"Compatibility mode\" in docs/deploy/migrate.md",
            );
            return Ok(());
        }
        let cors_rule = match dialect {
            Dialect::Minio => self.implicit_cors_rule().await?,
            Dialect::Garage => None,
        };
        if mode.is_none() {
            let has_cors_rule = cors_rule.is_some();
            let ownership = Element::group("Rule", vec![Element::value("ObjectOwnership", "BucketOwnerEnforced")]);
            let block = Element::value("IgnorePublicAcls", "true");
            let settings = [(PUBLIC_ACCESS_BLOCK, block), (OWNERSHIP, ownership)];
            let mut is_complete = true;
            for (setting, content) in settings.into_iter().chain(cors_rule.map(|rule| (CORS, rule))) {
                is_complete &= self.set_if_absent(setting, content).await?;
            }
            if !is_complete || !self.add_compatibility_tag(dialect).await? {
                return Ok(());
            }
            self.session.note(
                "The mirrored buckets get compatibility mode: as in the source, an ACL never publishes an object, and the \
                 leading slash of a key is ignored.",
            );
            if has_cors_rule {
                self.session.note(
                    "MinIO allows browser requests from every origin, so the mirrored buckets get such a CORS rule.",
                );
            }
        }
        Ok(())
    }

    /// Names a website of Garage, which publishes its whole bucket without any setting that could be copied.
    pub(super) async fn note_implicit_website_access(&self) -> Result<()> {
        let is_migration = self.source_dialect() == Some(Dialect::Garage) && self.is_destination_trellis();
        if is_migration && Value::of(&self.source_setting(WEBSITE).await?).is_some() {
            self.note_bucket(
                "Unlike in Garage, a website serves only public objects. Applying the final file of `trellis import garage` \
                 publishes them, as does `trellis bucket allow BUCKET --everyone --read`.",
            );
        }
        Ok(())
    }

    /// Whether a website would serve the whole destination, although that of the source serves only public objects.
    pub(super) fn would_website_publish_more(&self) -> bool {
        self.destination.dialect == Some(Dialect::Garage) && self.source.dialect != Some(Dialect::Garage)
    }

    fn is_destination_trellis(&self) -> bool {
        let destination = &self.destination;
        // A bucket is missing only in a dry run.
        if destination.exists { destination.is_trellis() } else { self.keeps_times }
    }

    /// Whether other applications may depend on the destination's ACLs. The ledger keeps that finding for later runs.
    fn is_destination_in_use(&self) -> bool {
        let subject = Subject::Setting(TAG);
        let is_in_use = self.destination_marks.has_objects
            && !self.options().overwrites()
            && (self.is_first_run() || !self.may_add(subject));
        if is_in_use {
            self.record_copy(subject, Some(&"in use"));
        }
        is_in_use
    }

    /// Adds one link for the differences that do not depend on the buckets.
    pub(crate) fn note_remaining_differences(&self) {
        let is_move_to_trellis = self.destination.dialect.is_none() && self.is_destination_trellis();
        self.session.note(match self.source_dialect() {
            Some(_) if is_move_to_trellis => {
                "Access keys are not copied, and a few requests and new buckets behave differently in Trellis. See \
                 docs/reference/migration.md."
            }
            Some(_) | None => {
                "Access keys, grants, quotas, aliases and read modes are not part of the S3 API, and are not copied. See \
                 docs/deploy/move-configuration.md."
            }
        });
    }

    /// Converts the source's policy, and reports how its effect differs from that in MinIO.
    pub(super) fn convert_minio_policy(&self, policy: &str) -> Option<String> {
        let converted = minio_policy::convert(policy);
        self.note_bucket(if converted.as_deref() == Some(policy) {
            "Unlike on MinIO, signed requests can also do what a bucket policy allows to everyone."
        } else {
            "The bucket policy is restricted to anonymous requests, because MinIO ignores it for all others."
        });
        if converted.is_some() && self.source.is_versioned() {
            self.note_bucket(
                "Unlike on MinIO, anonymous requests for versions need their own actions, such as s3:GetObjectVersion.",
            );
        }
        converted
    }

    /// The rule that allows every origin, if the source does. MinIO's list of origins is not part of the S3 API.
    async fn implicit_cors_rule(&self) -> Result<Option<Element>> {
        if Value::of(&self.source.read(CORS, None).await?).is_some() {
            return Ok(None);
        }
        let probe = self.source.call("HeadBucket", Method::HEAD).header("origin", PROBE_ORIGIN);
        let reply = match self.source.client.send(probe).await {
            Err(error) if error.is_final_rejection() => None,
            reply => Some(reply?),
        };
        let header = |name: &str| reply.as_ref().and_then(|reply| reply.header(name));
        let origins = match header("access-control-allow-origin") {
            // Only a pattern other than `*` allows requests with credentials.
            Some(PROBE_ORIGIN) if header("access-control-allow-credentials") == Some("true") => "* http*",
            Some(PROBE_ORIGIN | "*") => "*",
            Some(_) | None => {
                self.session.note(
                    "MinIO allows only some origins, so no CORS rule is added. Create rules for those in `mc admin config \
                     get ALIAS api cors_allow_origin`.",
                );
                return Ok(None);
            }
        };
        let lists = [
            ("AllowedHeader", "*"),
            ("AllowedMethod", "GET HEAD PUT POST DELETE"),
            ("AllowedOrigin", origins),
            ("ExposeHeader", EXPOSED_HEADERS),
        ];
        let elements = lists
            .into_iter()
            .flat_map(|(name, values)| values.split(' ').map(move |value| Element::value(name, value)));
        Ok(Some(Element::group("CORSRule", elements.collect())))
    }

    /// Never replaces a setting, which may be stricter. Returns `false` if a loss was reported.
    async fn set_if_absent(&self, setting: Subresource, content: Element) -> Result<bool> {
        let reading = self.destination.read(setting, None).await?;
        if let Some(obstacle) = reading.obstacle() {
            self.lose_setting(setting, &obstacle);
            return Ok(false);
        }
        if let Some(existing) = reading.document() {
            if !content.leaves().iter().all(|leaf| existing.leaves().contains(leaf)) {
                let name = setting.query;
                self.note_bucket(&format!(
                    "The destination keeps its own setting {name}, which can differ from the source."
                ));
            }
            return Ok(true);
        }
        let document = Element::group(setting.roots[0], vec![content]).to_document();
        self.write_setting(self.destination.put(setting, None, document.into_bytes())).await
    }

    /// Returns `false` if a loss was reported.
    async fn add_compatibility_tag(&self, dialect: Dialect) -> Result<bool> {
        let Some(mut tags) = read_tags(&self.destination).await? else {
            self.lose_setting(TAGGING, "the destination's tags cannot be read, so trellis-compatibility is not set");
            return Ok(false);
        };
        if tags.insert(TAG.to_owned(), dialect.name().to_owned()).is_some() {
            return Ok(true);
        }
        self.write_setting(self.destination.put(TAGGING, None, tags::to_document(&tags))).await
    }
}
