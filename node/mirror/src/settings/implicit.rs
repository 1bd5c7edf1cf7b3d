//! The behaviour that MinIO and Garage have without any setting: reproduces it in Trellis, and reports the rest.

use hyper::Method;
use trellis_s3api::settings::compatibility::{Dialect, TAG};

use super::record::read_tags;
use super::{CORS, OWNERSHIP, PUBLIC_ACCESS_BLOCK, TAGGING, Value};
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

const NOTES: [&str; 3] = [
    "The source ignores ACLs and the leading slash of a key, and needs no permission for the tags of an upload. To match \
     that, the first run gives each bucket IgnorePublicAcls, BucketOwnerEnforced and the bucket tag trellis-compatibility. \
     See docs/deploy/migrate.md.",
    "The tag can be set only while every node is online and upgraded. A bucket that is created at another time rejects \
     uploads with an ACL until you add the tag.",
    "New buckets get these settings only if a key from `trellis import` creates them on an upgraded node, and the request \
     specifies no object ownership. In other new buckets, public-read can publish an object.",
];
const MINIO_DIFFERENCES: [&str; 7] = [
    "signed requests can also do what a bucket policy allows to everyone, and anonymous requests for versions need their \
     own actions, such as s3:GetObjectVersion.",
    "a Deny of an action on tags also applies to uploads and copies with tags.",
    "GetObjectAcl, PutObjectAcl and their bucket equivalents need their own actions instead of those for the bucket policy.",
    "every key can call ListBuckets, which shows the buckets that it may use, and can abort its own multipart uploads and \
     list their parts.",
    "AssumeRole rejects a role that does not exist; use arn:aws:iam:::role/self. Session policies follow the rules of AWS.",
    "If-Match also applies to deletions and to missing objects, and keys can contain //, . and .. as segments.",
    "SelectObjectContent, `mc admin` and MinIO's other extensions are not supported.",
];
const GARAGE_DIFFERENCES: [&str; 4] = [
    "each part of an upload but the last needs 5 MiB, and user metadata is limited to 2 KiB.",
    "If-Match, If-None-Match, tags, and the headers for encryption and Object Lock take effect on writes.",
    "the leading slash is also dropped in forms, copy sources and DeleteObjects.",
    "imported keys cannot call GetBucketAcl or send a versionId, and can list the parts of their own multipart uploads.",
];

impl Job {
    /// The kind of the source, if it is a bucket that applications use. The settings of a backup are those of its origin.
    pub(super) fn source_dialect(&self) -> Option<Dialect> {
        self.source
            .dialect
            .filter(|_| !self.source_marks.may_be_backup() && !self.options().backup)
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
        let Some(dialect) = self
            .source_dialect()
            .filter(|dialect| self.destination.dialect != Some(*dialect))
        else {
            return Ok(());
        };
        let tags = self.destination_marks.tags.as_ref();
        let mode = tags.and_then(|tags| tags.get(TAG)).cloned();
        let obstacle = match &mode {
            Some(mode) => (mode != dialect.name()).then_some("its tag trellis-compatibility has another value"),
            None => (!self.is_destination_trellis()).then_some("the destination is not known to be Trellis"),
        };
        if let Some(obstacle) = obstacle {
            self.session.note(&format!(
                "The source ignores ACLs and the leading slash of a key. In {}, an upload with public-read can publish an \
                 object, and the slash can be part of the key, because {obstacle}.",
                self.destination.name
            ));
            return Ok(());
        }
        if mode.is_none() && self.is_destination_in_use() {
            self.lose_setting(
                PUBLIC_ACCESS_BLOCK,
                "public-read uploads can publish objects, because the destination had objects before the first run and \
                 keeps its settings. Pass --overwrite once, which also replaces conflicting objects, or see \
                 \"Compatibility mode\" in docs/deploy/migrate.md",
            );
            return Ok(());
        }
        self.report_differences(dialect);
        let cors_rule = match dialect {
            Dialect::Minio => self.implicit_cors_rule().await?,
            Dialect::Garage => None,
        };
        if mode.is_none() {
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
        }
        self.compatibility_mode = Some(dialect).filter(|_| !self.options().dry_run);
        Ok(())
    }

    fn is_destination_trellis(&self) -> bool {
        let destination = &self.destination;
        // A bucket is missing only in a dry run. Early releases of Trellis do not identify themselves.
        match destination.exists {
            true => destination.is_trellis() || (destination.lists_versions && destination.may_have_k2v()),
            false => self.keeps_times,
        }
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

    fn report_differences(&self, dialect: Dialect) {
        let (store, differences) = match dialect {
            Dialect::Minio => ("MinIO", &MINIO_DIFFERENCES[..]),
            Dialect::Garage => ("Garage", &GARAGE_DIFFERENCES[..]),
        };
        for note in NOTES {
            self.session.note(note);
        }
        for difference in differences {
            self.session.note(&format!("Unlike on {store}, {difference}"));
        }
    }

    /// The rule that allows every origin, if the source does. MinIO's list of origins is not part of the S3 API.
    async fn implicit_cors_rule(&self) -> Result<Option<Element>> {
        if Value::of(&self.source.read(CORS, None).await?).is_some() {
            return Ok(None);
        }
        let probe = self
            .source
            .call("HeadBucket", Method::HEAD)
            .header("origin", PROBE_ORIGIN);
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
        self.session.note(
            "MinIO allows every origin, so the first run gives each bucket such a CORS rule. Add any x-amz-meta headers \
             that scripts read to its ExposeHeader. New buckets have no CORS rule.",
        );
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
                let (bucket, name) = (&self.destination.name, setting.query);
                self.session.note(&format!(
                    "{bucket} keeps its own setting {name}, so it can differ from the source."
                ));
            }
            return Ok(true);
        }
        let document = Element::group(setting.roots[0], vec![content]).to_document();
        self.write_setting(self.destination.put(setting, None, document.into_bytes()))
            .await
    }

    /// Returns `false` if a loss was reported.
    pub(super) async fn add_compatibility_tag(&self, dialect: Dialect) -> Result<bool> {
        let Some(mut tags) = read_tags(&self.destination).await? else {
            self.lose_setting(
                TAGGING,
                "the destination's tags cannot be read, so trellis-compatibility is not set",
            );
            return Ok(false);
        };
        if tags.insert(TAG.to_owned(), dialect.name().to_owned()).is_some() {
            return Ok(true);
        }
        // Such a node would store the tag without checking the other nodes or the bucket's keys.
        if self.destination.exists && !self.destination.supports_compatibility_mode {
            self.lose_setting(
                TAGGING,
                "the destination runs an earlier release, so trellis-compatibility is not set; upgrade all nodes, and run \
                 the mirror again",
            );
            return Ok(false);
        }
        self.write_setting(self.destination.put(TAGGING, None, tags::to_document(&tags)))
            .await
    }
}
