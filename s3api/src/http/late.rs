//! Answers that begin before the work is done.
//!
//! Copying or completing a large object takes longer than clients and proxies wait for a first byte. As AWS documents it,
//! such an answer begins with `200` after a while, goes on with white space, and ends with the result or with an `<Error>`.
//! SDKs know that of these operations. Quick work, and quick refusals, keep their own status.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use futures_util::stream::unfold;
use tokio::time::timeout;

use super::answer::{Answer, Content, Occasion};
use super::fault::Fault;
use super::intake::Intake;
use super::xml::DECLARATION;
use crate::error::StoreError;

/// How long nothing is sent meanwhile. The SDK for C++ gives up when less than a byte a second arrives for three seconds.
const WHITE_SPACE_INTERVAL_MS: u64 = 1_000;

/// An operation at work.
pub(super) type Work = Pin<Box<dyn Future<Output = Result<Answer, Fault>> + Send>>;

/// The answer of the work, or its beginning if it takes longer than `patience`.
pub(crate) async fn answer(mut work: Work, intake: &Intake, patience: Duration) -> Result<Answer, Fault> {
    loop {
        match timeout(patience, &mut work).await {
            Ok(result) => return result,
            // Many clients read nothing before they have written everything.
            Err(_) if !intake.is_ended() => {}
            Err(_) => {
                return Ok(Answer {
                    content: Content::Late(work),
                    ..Answer::xml(Bytes::new())
                });
            }
        }
    }
}

enum Stage {
    Begin(Work),
    Wait(Work),
    End,
}

/// White space until the work is done, then its document. A parser wants the declaration before everything else.
pub(crate) fn document(work: Work, occasion: Occasion) -> impl Stream<Item = Result<Bytes, StoreError>> + Send {
    unfold((Stage::Begin(work), occasion), async |(stage, occasion)| {
        let (piece, next) = match stage {
            Stage::Begin(work) => (Bytes::from_static(DECLARATION.as_bytes()), Stage::Wait(work)),
            Stage::Wait(mut work) => match timeout(Duration::from_millis(WHITE_SPACE_INTERVAL_MS), &mut work).await {
                Ok(result) => (rest(result, &occasion), Stage::End),
                Err(_) => (Bytes::from_static(b" "), Stage::Wait(work)),
            },
            Stage::End => return None,
        };
        Some((Ok(piece), (next, occasion)))
    })
}

/// What follows the declaration.
fn rest(result: Result<Answer, Fault>, occasion: &Occasion) -> Bytes {
    occasion.report(&result);
    let document = match result {
        Ok(Answer {
            content: Content::Short(document),
            ..
        }) => document,
        // No operation that may be late answers anything else.
        Ok(_) => Bytes::new(),
        Err(fault) => occasion.error(&fault),
    };
    match document.strip_prefix(DECLARATION.as_bytes()) {
        Some(rest) => document.slice_ref(rest),
        None => document,
    }
}
