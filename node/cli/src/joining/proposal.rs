//! The dialogue of `trellis join`: it shows the layout that the node [proposes](trellis_admin::layout::join), confirms
//! it, and reports the outcome. A confirmed join does not depend on this command.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use trellis_admin::layout::join::{JoinGoal, JoinProgress, JoinState, PendingJoin};
use trellis_admin::layout::{Change, Role};
use trellis_admin::{Client, routes};
use trellis_env::{Env, boxed};

use super::{POLL_INTERVAL, options, sudo};
use crate::CliResult;
use crate::backup::warn_of_stopping_backups;
use crate::layout::show;
use crate::terminal::confirm::confirmed;
use crate::terminal::output::{counted, print_line, quoted, short_id};

const REPORT_AFTER: Duration = Duration::from_secs(15);
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay after a failed attempt to apply the layout.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The join of the node in a data directory.
pub(super) struct Proposal<'a> {
    pub(super) data_dir: &'a Path,
    pub(super) id: String,
    pub(super) request: PendingJoin,
}

impl Proposal<'_> {
    /// Follows the join until it has finished, is declined, or needs the operator.
    #[boxed(?Send)]
    pub(super) async fn follow(&mut self, node: &mut Client) -> CliResult {
        let clock = Env::real().clock;
        let options = options(self.data_dir);
        let sudo = sudo();
        let mut since = clock.monotonic();
        let mut has_reported = false;
        let mut shown = None;
        let mut replaced = None;
        loop {
            let mut progress = node.send(routes::GetJoin).await?;
            if let Some(Change::Replace { old, .. }) = progress.changes.first() {
                replaced = Some(old.clone());
            }
            let is_ready = progress.state == JoinState::Ready;
            if let Some(preview) = progress.preview.take().filter(|_| is_ready) {
                if shown.replace(preview.version) != Some(preview.version) {
                    print_line(format!("\n{}", show::preview_table(&preview)));
                }
                if !self.request.is_confirmed {
                    if !confirmed("Apply this layout?")? {
                        self.stage(node, &progress).await?;
                        print_line(format!(
                            "The layout was not applied. To apply it later, run: {sudo}trellis layout apply{options}"
                        ));
                        return Ok(());
                    }
                    (self.request.is_confirmed, since) = (true, clock.monotonic());
                }
                progress = node.send(routes::ConfirmJoin).await?;
            }
            let waited = clock.monotonic().saturating_sub(since);
            let reason = &progress.reason;
            match progress.state {
                JoinState::Finished => return self.report(node, replaced).await,
                JoinState::Cancelled => return Err(self.without_role(reason).into()),
                JoinState::Waiting | JoinState::Ready if waited < WAIT_TIMEOUT => {}
                JoinState::Waiting | JoinState::Ready | JoinState::Blocked => {
                    let next_steps = self.next_steps(node, &progress).await?;
                    return Err(format!(
                        "the layout was not applied because it cannot complete: {reason}.\n{next_steps}"
                    )
                    .into());
                }
            }
            if waited >= REPORT_AFTER && !std::mem::replace(&mut has_reported, true) {
                print_line(format!("Waiting: {reason}"));
            }
            clock.sleep(if is_ready { RETRY_DELAY } else { POLL_INTERVAL }).await;
        }
    }

    /// Turns an unconfirmed request into staged changes, which the operator can apply later.
    async fn stage(&self, node: &mut Client, progress: &JoinProgress) -> CliResult {
        for change in &progress.requests() {
            node.call(routes::StageLayout, change).await?;
        }
        Ok(PendingJoin::remove(self.data_dir)?)
    }

    /// Prints the resulting layout, which the node or an operator may have applied without this command.
    async fn report(&self, node: &mut Client, replaced: Option<String>) -> CliResult {
        let layout = node.send(routes::GetLayout).await?;
        let has_role = |id: &String| layout.roles.iter().any(|role| role.id == *id);
        if !has_role(&self.id) {
            return Err(self.without_role("the join was cancelled; the node's log has the reason").into());
        }
        let replicas = match (&layout.coding.witness, layout.replication_factor) {
            (Some(_), 3) => "2 copies and a witness".to_owned(),
            (_, factor) => counted(factor.into(), "replica", "replicas"),
        };
        print_line(format!(
            "Layout {} was applied. Every object will have {replicas} once the data has been copied.\n{}",
            layout.version, layout.tolerance.summary
        ));
        if let Some(old) = replaced.filter(|old| !has_role(old)) {
            let id = short_id(&old);
            let options = options(self.data_dir);
            let sudo = sudo();
            print_line(format!(
                "This node replaces node {id}. To finish:\n  1. Wait until the data has been copied: {sudo}trellis wait{options}\n  \
                 2. If the old node is still running, stop it once it has handed over all its data: {sudo}trellis status{options}\n  \
                 3. Remove it from the list of nodes: {sudo}trellis node forget {id}{options}"
            ));
            warn_of_stopping_backups(node, &old).await;
        }
        Ok(())
    }

    fn without_role(&self, reason: &str) -> String {
        format!(
            "{reason}. This node has joined without a role; to finish, run:{}",
            self.commands(&JoinProgress::default())
        )
    }

    /// The commands that make these changes. If there are none, the commands have placeholders.
    fn commands(&self, JoinProgress { changes, shares, .. }: &JoinProgress) -> String {
        let id = short_id(&self.id);
        let options = options(self.data_dir);
        let sudo = sudo();
        let command = |change: &Change| match change {
            Change::Assign { node, zone: Some(zone), role: Some(Role::Storage { capacity_bytes }), .. } => {
                Some(format!(
                    "\n  {sudo}trellis layout assign {} --zone {} --capacity {capacity_bytes}{}{options}",
                    short_id(node),
                    quoted(Path::new(zone)),
                    if shares.witnesses.contains_key(node) { " --witness" } else { "" }
                ))
            }
            Change::Replace { old, .. } => {
                Some(format!("\n  {sudo}trellis node replace {} {id}{options}", short_id(old)))
            }
            Change::Assign { .. } | Change::Remove { .. } | Change::Config { .. } => None,
        };
        let staging: String = match (changes.as_slice(), &self.request.goal) {
            ([], JoinGoal::Add(_)) => {
                format!("\n  {sudo}trellis layout assign {id} --zone ZONE --capacity SIZE{options}")
            }
            ([], JoinGoal::Replace { .. }) => format!("\n  {sudo}trellis node replace NODE {id}{options}"),
            _ => changes.iter().filter_map(command).collect(),
        };
        format!("{staging}\n  {sudo}trellis layout apply{options}")
    }

    /// Explains how a blocked join continues.
    async fn next_steps(
        &mut self,
        node: &mut Client,
        progress: &JoinProgress,
    ) -> Result<String, Box<dyn Error + Send + Sync>> {
        let options = options(self.data_dir);
        let sudo = sudo();
        let commands = self.commands(progress);
        if let (Some(unreachable), JoinGoal::Add(_)) = (&progress.unreachable, &self.request.goal) {
            self.request.awaited_member = Some(unreachable.clone());
            self.request.save(self.data_dir)?;
            let then = if self.request.is_confirmed {
                "; the join then finishes automatically".to_owned()
            } else {
                format!(" and then run:{commands}")
            };
            return Ok(format!(
                "To replace node {0} with this node, run:\n  {sudo}trellis node replace {0} {1}{options}\n  \
                 {sudo}trellis layout apply{options}\nTo keep node {0}, start it{then}",
                short_id(unreachable),
                short_id(&self.id),
            ));
        }
        if self.request.is_confirmed {
            return Ok(format!(
                "The node finishes the join once that is resolved, even after a restart. To assign the role yourself, run:{commands}"
            ));
        }
        if progress.state != JoinState::Blocked {
            return Ok(format!("Once that is resolved, run:{commands}"));
        }
        self.stage(node, progress).await?;
        Ok(format!(
            "The changes are staged. Once that is resolved, run:\n  {sudo}trellis layout preview{options}\n  \
             {sudo}trellis layout apply{options}"
        ))
    }
}
