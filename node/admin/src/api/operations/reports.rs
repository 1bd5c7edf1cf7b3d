//! Routes that report the state of this node and of the cluster.

use trellis_cluster::{LossReport, WorkerReport, report_losses};

use crate::context::AdminContext;
use crate::context::Endpoints;
use crate::error::AdminError;
use crate::status::Status;
use crate::status::local::workers::{self, ListedWorker};
use crate::status::peers::settings::{self, NodeListeners};

/// The maximum number of objects with lost blocks that `/v1/lost` lists.
const LOST_OBJECTS_MAX: usize = 100_000;

pub(crate) async fn status(context: &AdminContext) -> Result<Status, AdminError> {
    Ok(context.status_report().await)
}

pub(crate) async fn brief_status(context: &AdminContext) -> Result<Status, AdminError> {
    Ok(context.brief_status_report().await)
}

pub(crate) async fn losses(context: &AdminContext) -> Result<LossReport, AdminError> {
    Ok(report_losses(context.coordinator(), LOST_OBJECTS_MAX).await)
}

pub(crate) fn workers(context: &AdminContext) -> Result<Vec<WorkerReport>, AdminError> {
    Ok(workers::cluster_workers(context))
}

pub(crate) fn all_workers(context: &AdminContext) -> Result<Vec<ListedWorker>, AdminError> {
    Ok(workers::all_workers(context))
}

pub(crate) fn listeners(context: &AdminContext) -> Result<Vec<NodeListeners>, AdminError> {
    Ok(settings::listeners(context))
}

pub(crate) fn endpoints(context: &AdminContext) -> Result<Endpoints, AdminError> {
    Ok(context.endpoints().clone())
}
