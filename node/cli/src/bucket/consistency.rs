//! `trellis bucket consistency`.

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use trellis_admin::routes;
use trellis_s3api::settings::consistency::{Consistency, ContentAddressing, MAX_STALE_MAX_S, OFFLINE_MAX_S, ReadMode};

use super::path_segment;
use crate::CliResult;
use crate::terminal::admin::{AdminArgs, seconds};

/// Show or set the read mode of a bucket.
///
/// By default, GET and HEAD are linearizable and wait for a quorum. In the modes `session` and `bounded`, the nearest replica
/// serves them, and the result can be stale. Writes and listings always use a quorum.
///
/// A setting that is not specified stays unchanged, except that `--mode linearizable` resets the others. Other nodes apply the
/// change within `limits.metadata_cache_ttl_ms` (2 seconds by default).
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket consistency photos                               show the mode and its consequences
  trellis bucket consistency photos --mode session --max-stale 5m
  trellis bucket consistency site --mode bounded --offline 7d     keep serving in a site that is cut off
  trellis bucket consistency photos --per-request                 let each request choose its mode
  trellis bucket consistency photos --mode linearizable           turn off all local reads")]
pub(crate) struct ReadModes {
    /// The bucket.
    name: String,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
struct Changes {
    /// The mode of requests that do not choose one.
    #[arg(long, value_parser = mode(), ignore_case = true)]
    mode: Option<ReadMode>,
    /// The staleness bound of local reads, from 1s to 1h. Initially 2m.
    #[arg(long, value_name = "DURATION", value_parser = max_stale)]
    max_stale: Option<u32>,
    /// How long beyond that bound a site without a quorum keeps serving bounded reads: up to 30d, or `none`.
    #[arg(long, value_name = "DURATION", value_parser = offline)]
    offline: Option<u32>,
    /// Let a site without a quorum also serve signed requests, although it cannot learn that a key was revoked.
    #[arg(long)]
    offline_signed: bool,
    /// Let a site without a quorum serve only anonymous requests.
    #[arg(long, conflicts_with = "offline_signed")]
    no_offline_signed: bool,
    /// Let requests choose a local mode with `x-trellis-consistency` while the bucket's mode is linearizable.
    #[arg(long)]
    per_request: bool,
    /// Ignore that header while the bucket's mode is linearizable.
    #[arg(long, conflicts_with = "per_request")]
    no_per_request: bool,
}

fn mode() -> impl TypedValueParser<Value = ReadMode> {
    let modes = [
        (ReadMode::Linearizable, "Every read sees all acknowledged writes"),
        (ReadMode::Session, "As bounded, and clients that send their session token see their own writes"),
        (ReadMode::Bounded, "The nearest replica serves reads, within the staleness bound"),
    ];
    PossibleValuesParser::new(modes.map(|(mode, help)| PossibleValue::new(mode.name()).help(help)))
        .try_map(|name| name.parse::<ReadMode>())
}

/// Parses a staleness bound.
pub(crate) fn max_stale(text: &str) -> Result<u32, String> {
    let valid = u32::try_from(seconds(text)?).ok();
    let valid = valid.filter(|seconds| (1..=MAX_STALE_MAX_S).contains(seconds));
    valid.ok_or_else(|| format!("the staleness bound must be between 1s and {}", duration(MAX_STALE_MAX_S)))
}

/// Parses the value of `--offline`: how long beyond the staleness bound a site without a quorum keeps serving reads.
pub(crate) fn offline(text: &str) -> Result<u32, String> {
    if matches!(text, "none" | "0") {
        return Ok(0);
    }
    let seconds = seconds(text).map_err(|problem| format!("{problem}, or none"))?;
    let valid = u32::try_from(seconds).ok().filter(|seconds| *seconds <= OFFLINE_MAX_S);
    valid.ok_or_else(|| format!("the offline period must be at most {}", duration(OFFLINE_MAX_S)))
}

impl ReadModes {
    pub(super) fn run(self) -> CliResult {
        let ReadModes { name, changes, admin } = self;
        admin.with_node(async |mut node| {
            let mut bucket = node.send(routes::GetBucket { bucket: path_segment(&name)? }).await?.summary;
            if changes != Changes::default() {
                let updated = changes.applied_to(bucket.consistency)?;
                bucket = node.call(routes::SetConsistency { bucket: &name }, &updated).await?.summary;
            }
            admin.print(&bucket.consistency, |consistency| {
                let lines = consequences(consistency, bucket.content_addressing);
                format!("read mode of {name}: {}\n\n{}", summary(consistency), lines.join("\n"))
            })
        })
    }
}

impl Changes {
    fn applied_to(&self, current: Consistency) -> Result<Consistency, &'static str> {
        let base = match self.mode {
            Some(ReadMode::Linearizable) => Consistency::default(),
            Some(ReadMode::Session | ReadMode::Bounded) | None => current,
        };
        let keeps_signed = base.offline_signed && !self.no_offline_signed && self.offline != Some(0);
        let updated = Consistency {
            mode: self.mode.unwrap_or(base.mode),
            per_request: self.per_request || (base.per_request && !self.no_per_request),
            max_stale_s: self.max_stale.unwrap_or(base.max_stale_s),
            offline_s: self.offline.unwrap_or(base.offline_s),
            offline_signed: self.offline_signed || keeps_signed,
        };
        if updated.allows_local_reads() {
            Ok(updated)
        } else if self.max_stale.is_some() || self.offline.is_some_and(|seconds| seconds > 0) || self.offline_signed {
            Err(
                "--max-stale, --offline and --offline-signed apply only to local reads; add --mode bounded or --per-request",
            )
        } else {
            Ok(Consistency::default())
        }
    }
}

/// Describes a configuration in one line.
pub(crate) fn summary(consistency: &Consistency) -> String {
    let mut parts = vec![consistency.mode.to_string()];
    if consistency.allows_local_reads() {
        if consistency.mode == ReadMode::Linearizable {
            parts.push("local reads on request".to_owned());
        }
        parts.push(format!("staleness bound {}", duration(consistency.max_stale_s)));
    }
    if consistency.offline_s > 0 {
        parts.push(format!("offline for {}", duration(consistency.offline_s)));
    }
    if consistency.offline_signed {
        parts.push("signed requests without a quorum".to_owned());
    }
    parts.join(", ")
}

/// What a configuration means for clients, one sentence for each line.
fn consequences(consistency: &Consistency, addressing: Option<ContentAddressing>) -> Vec<String> {
    let linearizable = "GET and HEAD wait for a quorum, and see every acknowledged write.".to_owned();
    if !consistency.allows_local_reads() {
        return vec![linearizable, "A site without a quorum serves no reads.".to_owned()];
    }
    let mut lines = Vec::new();
    if consistency.mode == ReadMode::Linearizable {
        lines.push(linearizable);
        lines.push("A request can choose a local read with the header x-trellis-consistency.".to_owned());
    }
    let bound = duration(consistency.max_stale_s);
    lines.push(match addressing.map(|addressing| addressing.allow_delete) {
        None => format!(
            "Local reads come from the nearest replica, and can miss the writes and deletes of the last {bound}."
        ),
        Some(true) => {
            format!("The nearest replica can serve a GET for {bound} after a delete. HEAD always uses a quorum.")
        }
        Some(false) => "Local reads come from the nearest replica. Only metadata and tags can be stale.".to_owned(),
    });
    if consistency.mode == ReadMode::Session && addressing.is_none() {
        lines.push(
            "A client that sends back x-trellis-session sees its own writes, and never an older value than before."
                .to_owned(),
        );
    }
    let limit = duration(consistency.max_stale_s.saturating_add(consistency.offline_s));
    let (requests, revocation) = if consistency.offline_signed {
        ("anonymous and signed", "Revoking an access key or a permission")
    } else {
        ("anonymous", "Making the bucket or an object private")
    };
    if consistency.offline_s > 0 && consistency.mode != ReadMode::Bounded {
        lines.push("The offline period applies only to requests that choose the mode bounded.".to_owned());
    }
    lines.push(format!("A site without a quorum keeps serving {requests} local reads for up to {limit}."));
    lines.push(format!("{revocation} can take that long to reach such a site."));
    lines
}

/// An exact duration, such as `1d 2m`.
fn duration(seconds: u32) -> String {
    trellis_env::units::format_seconds(seconds.into())
}
