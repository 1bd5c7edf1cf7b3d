//! Plans and previews the erasure code, the witness and the redundancy of buckets.

use std::collections::BTreeSet;

use trellis_admin::layout::{ChangeRequest, LayoutReport, ShareChanges};
use trellis_admin::{BucketRedundancy, BucketSummary, Client, NewRedundancy, find_nodes, routes};

use super::edit::Edit;
use super::plan::{CurrentState, PlanError, rejected};
use crate::CliResult;
use crate::declared::{DeclaredBucket, DeclaredState};
use crate::terminal::output::note;

/// Adds the edits to a plan that is otherwise complete.
///
/// A bucket returns to copies first, because only then can it allow offline reads. It becomes coded last, because that
/// needs the new layout.
pub(super) fn plan(declared: &DeclaredState, current: &CurrentState, steps: &mut Vec<Edit>) -> Result<(), PlanError> {
    let mut changes = layout_changes(declared, &current.layout)?;
    let changes_layout = !changes.is_empty() || steps.iter().any(|step| step.layout_change().is_some());
    changes.allow_zone_loss = declared.layout.allow_zone_loss && changes_layout;
    steps.extend((!changes.is_empty()).then_some(Edit::Stage(ChangeRequest::Shares(changes))));
    let code = declared.layout.erasure_code.map_or(current.layout.coding.erasure_code, |choice| choice.0);
    if let (Some(code), Some(factor)) = (code, declared.layout.replication_factor)
        && code.width() != factor
    {
        return Err(rejected(format!(
            "the erasure code {code} needs {} replicas; remove `replication_factor`, or set `erasure_code = \"none\"`",
            code.width()
        )));
    }
    for bucket in &declared.bucket {
        let name = &bucket.name;
        let was_coded = current.coded_buckets.contains(&bucket.name);
        let is_coded = bucket.redundancy.map_or(was_coded, |redundancy| redundancy == BucketRedundancy::Coded);
        if is_coded && has_offline_reads(bucket, current) {
            return Err(rejected(format!(
                "bucket {name}: a coded bucket cannot allow offline reads, because no site has its complete data; change \
                 `redundancy` or `consistency`"
            )));
        }
        match (was_coded, is_coded) {
            (false, true) if code.is_none() => {
                return Err(rejected(format!(
                    "bucket {name}: the layout has no erasure code; set `erasure_code` in [layout], or remove `redundancy`"
                )));
            }
            (false, true) => steps.push(set_redundancy(name, BucketRedundancy::Coded)),
            (true, false) => steps.insert(0, set_redundancy(name, BucketRedundancy::Copies)),
            (true, true) | (false, false) => {}
        }
    }
    Ok(())
}

fn set_redundancy(bucket: &str, redundancy: BucketRedundancy) -> Edit {
    let line = format!("~ bucket {bucket}: redundancy {redundancy}");
    Edit::in_bucket(bucket, line, routes::SetRedundancy { bucket }, &NewRedundancy::from(redundancy))
}

/// Whether a step makes a bucket coded, and so must wait for the new layout.
pub(super) fn needs_layout(step: &Edit) -> bool {
    step.body::<routes::SetRedundancy<'_>>().is_some_and(|request| request.redundancy == BucketRedundancy::Coded)
}

/// Prints the effects of the changes of redundancy, and fails if the copies of all these buckets would not fit.
pub(super) async fn preview(node: &mut Client, steps: &[Edit], current: &CurrentState) -> CliResult {
    let changes_layout = steps.iter().any(|step| step.layout_change().is_some());
    let requests = || steps.iter().filter_map(Edit::bucket_and_body::<routes::SetRedundancy<'_>>);
    let to_copies = requests().filter(|(_, request)| request.redundancy == BucketRedundancy::Copies);
    let mut reclaimable: BTreeSet<String> = to_copies.map(|(name, _)| name.clone()).collect();
    for (name, mut request) in requests() {
        let existing = current.buckets.iter().find(|bucket| bucket.name == *name);
        let effects = match request.redundancy {
            // The preview of the new layout states what coded data survives.
            BucketRedundancy::Coded if changes_layout => continue,
            // The node cannot preview this step before the earlier ones have created or changed the bucket.
            BucketRedundancy::Coded if existing.is_none_or(allows_offline_reads) => current.layout.coding.notes.clone(),
            BucketRedundancy::Coded | BucketRedundancy::Copies => {
                // One check of the total suffices.
                if reclaimable.remove(name) {
                    request.together_with = std::mem::take(&mut reclaimable);
                }
                let response = node.call(routes::PreviewRedundancy { bucket: name }, &request).await;
                response.map_err(|error| format!("bucket {name}: {error}"))?.effects
            }
        };
        for effect in effects {
            note(format!("bucket {name}: {effect}"));
        }
    }
    Ok(())
}

fn layout_changes(declared: &DeclaredState, layout: &LayoutReport) -> Result<ShareChanges, PlanError> {
    let mut changes = ShareChanges {
        erasure_code: declared.layout.erasure_code.filter(|choice| choice.0 != layout.coding.erasure_code),
        ..ShareChanges::default()
    };
    for node in &declared.node {
        if node.gateway && node.witness == Some(true) {
            return Err(rejected(format!(
                "node {} cannot be both a witness and a gateway; remove one of them",
                node.name
            )));
        }
        if let (Some(is_witness), [found]) = (node.witness, find_nodes(&layout.nodes, &node.name).as_slice())
            && is_witness != (layout.coding.witness.as_ref() == Some(&found.id))
        {
            changes.witnesses.insert(found.id.clone(), is_witness);
        }
    }
    Ok(changes)
}

/// Whether the bucket allows offline reads after the run.
fn has_offline_reads(bucket: &DeclaredBucket, current: &CurrentState) -> bool {
    let existing = current.buckets.iter().find(|existing| existing.name == bucket.name);
    match bucket.consistency {
        Some(modes) => modes.offline.is_some_and(|seconds| seconds > 0) || modes.offline_signed,
        None => existing.is_some_and(allows_offline_reads),
    }
}

fn allows_offline_reads(bucket: &BucketSummary) -> bool {
    bucket.consistency.offline_s > 0 || bucket.consistency.offline_signed
}
