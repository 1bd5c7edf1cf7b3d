//! A client's unconditional write of a row, which takes effect at most [once](Once).

use trellis_env::boxed;
use trellis_env::seeded::{NodeFlaw, NodeRules, has_flaw};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Content, Input, Once, OnceOutcome, OpId, RoundRequest, Step};
use trellis_spec::row::Row;
use trellis_spec::stamp::Stamp;
use trellis_spec::upload::renews_claim;

use super::operations::ClusterError;
use crate::coordinator::Coordinator;
use crate::coordinator::quorum::driver::Timeout;
use crate::coordinator::quorum::once::{OnceEvent, OnceQuorum};
use crate::coordinator::quorum::recorded;
use crate::coordinator::routing::place::{Subject, Target};

/// The stamps that a write may use.
#[derive(Clone, Copy)]
enum Stamps {
    /// Fresh ones, up to this time in microseconds.
    Until(u64),
    Only(Stamp),
}

impl Coordinator {
    /// Writes a row once, under a stamp no later than `until_us`. After any error but [`ClusterError::Unknown`], no
    /// replica holds the value, or ever will.
    pub async fn write_once(
        &self,
        target: &Target,
        op: OpId,
        content: Content<Row>,
        until_us: u64,
    ) -> Result<Stamp, ClusterError> {
        self.check_clock().await?;
        match self.run_once(target, op, content, Stamps::Until(until_us)).await? {
            OnceOutcome::Written(stamp) => Ok(stamp),
            OnceOutcome::Gated => Err(ClusterError::Gated),
            OnceOutcome::NoQuorum => Err(ClusterError::NoQuorum),
            OnceOutcome::Unknown if has_flaw(NodeFlaw::UnknownIsDone) => Ok(Stamp::ZERO),
            OnceOutcome::Unknown => Err(ClusterError::Unknown),
        }
    }

    /// Like [`Self::write_once`], under the stamp of a completion's claim. Returns false if the write needs a later
    /// stamp, in which case no replica holds the value.
    #[boxed]
    pub async fn write_once_under(
        &self,
        target: &Target,
        op: OpId,
        content: Content<Row>,
        stamp: Stamp,
    ) -> Result<bool, ClusterError> {
        self.check_clock().await?;
        match self.run_once(target, op, content, Stamps::Only(stamp)).await? {
            OnceOutcome::Written(_) => Ok(true),
            OnceOutcome::Gated => Err(ClusterError::Gated),
            outcome if renews_claim::<NodeRules>(outcome) => Ok(false),
            OnceOutcome::NoQuorum | OnceOutcome::Unknown => Err(ClusterError::Unknown),
        }
    }

    /// Fails if the replicas have stored nothing because of their disks.
    async fn run_once(
        &self,
        target: &Target,
        op: OpId,
        content: Content<Row>,
        stamps: Stamps,
    ) -> Result<OnceOutcome, ClusterError> {
        let (mut stamp, until_us) = match stamps {
            Stamps::Until(until_us) => (self.stamp(Stamp::ZERO), until_us),
            Stamps::Only(stamp) => (stamp, stamp.time),
        };
        let row = Subject::from(target);
        let mut quorum = OnceQuorum::new(self, self.place_at(&target.address));
        let write = &mut {
            let place = quorum.place();
            let route = quorum.route().clone();
            let write: Once<Row, NodeRules> = Once::new(place.sets.clone(), route, op, content, until_us);
            recorded::attempt(self.replica.recorder(), row, place, write)
        };
        let call_of = |request| Call::Row { key: row.key.clone(), gate: row.gate.cloned(), request };
        let mut input = Input::Start(stamp);
        let outcome = loop {
            let seen = match write.on(input) {
                Step::Done(outcome) => break outcome,
                Step::Again { .. } if matches!(stamps, Stamps::Only(_)) => return Ok(OnceOutcome::NoQuorum),
                Step::Again { above } => Some(above),
                Step::Ask(RoundRequest { round, audience, request }) => {
                    if let Some(reply) = quorum.try_own_reservation(row, round, audience, &request) {
                        self.observe(&reply);
                        input = Input::Reply(round, self.me(), reply);
                        continue;
                    }
                    write.record_event(|run| {
                        let members = audience.recipients(&quorum.place().sets);
                        members.into_iter().for_each(|member| run.record_sent(member, &request));
                    });
                    quorum.send(round, audience, call_of(request));
                    None
                }
                Step::Wait => None,
            };
            let Some(seen) = seen else {
                input = input_of(quorum.next(&|| row.key.clone()).await);
                continue;
            };
            let Some(above) = Box::pin(quorum.prepare_retry(stamp, seen, until_us)).await else {
                return Ok(OnceOutcome::NoQuorum);
            };
            if let Some(route) = quorum.refresh_route() {
                // The write has no stamp, so it only stores the route.
                write.on(Input::Route(route));
            }
            stamp = self.stamp(above);
            input = Input::Again(stamp);
        };
        let cause = (outcome == OnceOutcome::NoQuorum).then(|| quorum.unwritten_error());
        quorum.finish();
        match cause {
            // A full or faulty disk tells the client more than the lack of a quorum does.
            Some(cause) if cause != ClusterError::NoQuorum => Err(cause),
            Some(_) | None => Ok(outcome),
        }
    }
}

fn input_of(event: OnceEvent) -> Input<Row> {
    match event {
        OnceEvent::Reply(round, member, CallReply::Row { reply, .. }) => Input::Reply(round, member, reply),
        OnceEvent::Declined(round, member) => Input::Declined(round, member),
        OnceEvent::Inconclusive(round, member) | OnceEvent::Reply(round, member, _) => {
            Input::Inconclusive(round, member)
        }
        OnceEvent::Route(route) => Input::Route(route),
        OnceEvent::View(sets) => Input::View(sets),
        OnceEvent::Timeout(Timeout::Stragglers) => Input::StragglerTimeout,
        OnceEvent::Timeout(Timeout::Deadline) => Input::Deadline,
    }
}
