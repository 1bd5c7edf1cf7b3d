//! A run over one bucket or all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::try_join;
use hyper::Method;
use trellis_env::Env;
use trellis_s3api::object::import::{INSPECT, KEEPS_TIMES};

use crate::bucket::{Bucket, Versioning};
use crate::client::{Call, Client};
use crate::error::{Error, Result};
use crate::items::ItemClients;
use crate::job::Job;
use crate::listing::{Merge, Sorter};
use crate::loss::Loss;
use crate::names;
use crate::options::Options;
use crate::profile::Profile;
use crate::report::{Phase, Progress, Report};
use crate::session::Session;
use crate::settings::{Marks, Stores};

/// The retries of the first request to a store, whose failure is more likely a wrong endpoint than an outage.
const FIRST_RETRIES: u32 = 2;

/// A run of `trellis mirror`.
pub struct Mirror {
    session: Arc<Session>,
    source: Client,
    destination: Client,
    items: ItemClients,
    /// The names of the source and the destination bucket; `None` for all buckets.
    buckets: Option<(String, String)>,
}

/// The result of ListBuckets.
#[derive(Default)]
pub(crate) struct Store {
    /// The creation times by the names of the buckets.
    pub(crate) buckets: BTreeMap<String, String>,
    pub(crate) keeps_times: bool,
}

/// A bucket that is ready to be copied.
struct Work {
    job: Job,
    keys: Merge,
    /// The source's current objects, if the run verifies.
    visible: Option<Sorter>,
}

impl Mirror {
    /// Prepares a run, without sending a request. `buckets` names the source and the destination bucket, or is `None`
    /// for all buckets.
    pub fn new(
        env: Env,
        [source, destination]: [&Profile; 2],
        buckets: Option<(String, String)>,
        options: Options,
    ) -> Result<Mirror> {
        let session = Arc::new(Session::new(env, options));
        Ok(Mirror {
            source: Client::s3(&session, source)?,
            destination: Client::s3(&session, destination)?,
            items: [Client::k2v(&session, source)?, Client::k2v(&session, destination)?],
            session,
            buckets,
        })
    }

    /// The progress of [`Mirror::run`].
    pub fn progress(&self) -> Progress {
        self.session.progress().clone()
    }

    /// Makes [`Mirror::run`] return a failure, and abort the uploads that a later run cannot continue.
    pub fn interrupt(&self) {
        self.session.halt("interrupted; run the same command to continue".to_owned());
    }

    /// Mirrors the buckets. This blocks its thread while it sorts large listings in a temporary file.
    pub async fn run(&self) -> Report {
        let session = &self.session;
        let started = self.session.env.clock.monotonic();
        if let Err(error) = self.mirror_buckets().await {
            session.halt(error.to_string());
        }
        let mut report = session.report().clone();
        if report.counts.extra > 0 && !session.options.delete {
            report.add_note(
                "The destination has versions or items that the source does not have. --delete removes those that \
                 are earlier copies.",
            );
        }
        report.complete = report.failure_count == 0 && report.losses.iter().all(|loss| loss.accepted);
        report.dry_run = session.options.dry_run;
        let duration = session.env.clock.monotonic().saturating_sub(started);
        report.duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        report
    }

    async fn mirror_buckets(&self) -> Result<()> {
        let is_same_name = self.buckets.as_ref().is_none_or(|(source, destination)| source == destination);
        if is_same_name && self.source.endpoint == self.destination.endpoint {
            return Err(same_bucket());
        }
        let lists =
            try_join(list_buckets(&self.source, self.buckets.is_none()), list_buckets(&self.destination, false));
        let (source, destination) = self.session.unless_stopped(lists).await?;
        let pairs: Vec<(String, String)> = match &self.buckets {
            Some(pair) => vec![pair.clone()],
            None => source.buckets.keys().map(|name| (name.clone(), name.clone())).collect(),
        };
        if pairs.is_empty() && !destination.buckets.is_empty() && !self.session.options.allow_empty_source {
            return Err(empty_source("has no buckets that its key can see"));
        }
        self.session.report().buckets = pairs.iter().map(|(name, _)| name.clone()).collect();
        for (bucket, key) in self.session.options.extra_keys.iter().flatten() {
            if !source.buckets.is_empty() && !source.buckets.contains_key(bucket) {
                let detail = "--extra-keys names this key, but the source has no such bucket";
                self.session.lose(Loss::UnlistedKeys, bucket, Some(key.as_str()), detail.to_owned());
            }
        }
        let stores = Stores {
            source: &source.buckets,
            destination: &destination.buckets,
            is_single_bucket: self.buckets.is_some(),
        };
        for (from, to) in pairs {
            let result = self.mirror_bucket(&from, &to, destination.keeps_times, stores).await;
            match result {
                _ if self.session.stop.is_cancelled() => return Ok(()),
                Ok(is_mirrored) => self.session.count(|counts| counts.buckets += u64::from(is_mirrored)),
                Err(error) => self.session.fail(&from, None, error.to_string()),
            }
        }
        if stores.is_single_bucket {
            return Ok(());
        }
        let check = names::report_unlisted(&self.source, &self.destination, stores);
        self.session.unless_stopped(Box::pin(check)).await
    }

    /// Returns `false` if the bucket is skipped.
    async fn mirror_bucket(&self, from: &str, to: &str, keeps_times: bool, stores: Stores<'_>) -> Result<bool> {
        let before = self.session.report().counts;
        let work = Box::pin(self.prepare(from, to, keeps_times, stores));
        let Some(Work { job, keys, visible }) = self.session.unless_stopped(work).await? else {
            return Ok(false);
        };
        let job = Arc::new(job);
        job.mirror_keys(keys).await?;
        let rest = async {
            if let Some(visible) = visible {
                Box::pin(job.compare_visible(visible)).await?;
            }
            if job.gaps.load(Ordering::Relaxed) == 0 {
                job.abort_labelled_uploads().await?;
            }
            self.session.start_phase(from, Phase::Items, 0);
            if let Err(error) = job.mirror_items(&self.items).await {
                job.fail(None, error.to_string());
            }
            Box::pin(job.mirror_settings()).await
        };
        self.session.unless_stopped(rest).await?;
        let after = self.session.report().counts;
        if after.settings > before.settings {
            job.fail_verification("the settings of the destination differ");
        }
        if after.deleted > before.deleted {
            job.fail_verification("the destination has versions or items that the source has lost");
        }
        Ok(true)
    }

    /// Lists both buckets and checks them, and only then changes the destination. Returns `None` to skip the bucket.
    async fn prepare(&self, from: &str, to: &str, keeps_times: bool, stores: Stores<'_>) -> Result<Option<Work>> {
        let session = &self.session;
        let options = &self.session.options;
        session.start_phase(from, Phase::Listing, 0);
        let buckets = try_join(Bucket::open(&self.source, from), Bucket::open(&self.destination, to));
        let (source, destination) = buckets.await?;
        if !source.exists {
            return Err(Error::Other(format!("{} has no such bucket", self.source.profile.name)));
        }
        if !stores.is_single_bucket && names::is_alias(&source, &destination, keeps_times, stores)? {
            return Ok(None);
        }
        let visible = if options.verify { Some(source.list_current().await?) } else { None };
        let (originals, copies) = try_join(source.list(), destination.list()).await?;
        let [versions, copied] = [&originals, &copies].map(|listing| listing.count - listing.record_count);
        if versions == 0 && copied > 0 && options.delete && !options.allow_empty_source {
            return Err(empty_source("bucket is empty"));
        }
        let mut job = Job::new(source, destination, keeps_times);
        let times = stores.source.get(from).zip(stores.destination.get(to));
        let may_be_same = times.is_none_or(|(source, destination)| source == destination);
        let looks_same = may_be_same && originals.first.is_some() && originals.first == copies.first;
        if looks_same && !options.dry_run && job.is_same_bucket().await? {
            return Err(same_bucket());
        }
        job.source.versioning = infer(job.source.versioning, &originals, Versioning::Off);
        let is_versioned = job.source.is_versioned();
        let assumption = if is_versioned && copies.count == 0 { Versioning::Enabled } else { Versioning::Off };
        job.destination.versioning = infer(job.destination.versioning, &copies, assumption);
        job.source_marks = Marks::read(&job.source, &originals).await?;
        job.destination_marks = Marks::read(&job.destination, &copies).await?;
        if options.backup && !job.may_back_up(stores).await? {
            return Ok(None);
        }
        job.open_ledger();
        Box::pin(job.prepare_destination()).await?;
        if options.backup {
            Box::pin(job.store_settings(stores)).await?
        } else {
            job.remove_marks().await?
        }

        if job.policy().mirrors_history && versions > 0 {
            session
                .note("The destination assigns its own version IDs, and delete markers have the time of their copy.");
        }
        job.note_remaining_differences();
        if job.source.is_minio() && versions > 0 && options.extra_keys.is_none() {
            let detail = "find them as docs/deploy/migrate.md describes, and pass the result with --extra-keys";
            job.lose(Loss::UnlistedKeys, None, detail.to_owned());
        }
        session.start_phase(from, Phase::Objects, versions);
        let extra_keys = options.extra_keys.iter().flatten().filter(|(bucket, _)| bucket == from);
        let keys = Merge::new(originals, copies, extra_keys.map(|(_, key)| key.clone()).collect())?;
        Ok(Some(Work { job, keys, visible }))
    }
}

/// Determines the versioning state from a listing, if the access key may not read it.
fn infer(state: Versioning, listing: &Sorter, assumption: Versioning) -> Versioning {
    match state {
        Versioning::Unknown if listing.has_version_ids => Versioning::Enabled,
        Versioning::Unknown => assumption,
        Versioning::Off | Versioning::Enabled | Versioning::Suspended => state,
    }
}

/// Lists the buckets of a store. Unless that `is_required`, a key without the permission sees none.
pub(crate) async fn list_buckets(client: &Client, is_required: bool) -> Result<Store> {
    let mut store = Store::default();
    let mut token = None::<String>;
    loop {
        let call = Call::new("ListBuckets", Method::GET, "").header(INSPECT, "true");
        let call = call.optional("continuation-token", token.as_deref());
        let reply = match client.send_with_retries(call, FIRST_RETRIES.min(client.session.options.retries)).await {
            Err(error) if !is_required && error.has_code(&["AccessDenied", "NotImplemented"]) => return Ok(store),
            reply => reply?,
        };
        let document = reply.xml(&["ListAllMyBucketsResult"])?;
        store.keeps_times = reply.header(INSPECT).is_some_and(|list| list.split(',').any(|name| name == KEEPS_TIMES));
        for bucket in document.list("Buckets", "Bucket") {
            let created = bucket.get("CreationDate").unwrap_or_default().to_owned();
            store.buckets.extend(bucket.get("Name").map(|name| (name.to_owned(), created)));
        }
        let next = document.get("ContinuationToken").map(str::to_owned);
        if next.is_none() || next == token {
            return Ok(store);
        }
        token = next;
    }
}

fn same_bucket() -> Error {
    Error::Other("the source and the destination are the same; check the endpoints of the profiles".to_owned())
}

/// The error for a source that may have lost its data, or that may have been confused with the destination.
pub(crate) fn empty_source(state: &str) -> Error {
    Error::Other(format!(
        "the source {state}, but the destination is not empty; check the order of the arguments and the state of the \
         source, or pass --allow-empty-source"
    ))
}
