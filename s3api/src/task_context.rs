//! The context of the request that the current task serves.
//!
//! It is a task-local variable, so that the layers between a server and its store do not have to pass it on.

use std::cell::RefCell;
use std::pin::pin;

use crate::http::delayed::EarlyResponse;
use crate::reads::offline::Offline;
use crate::store::reservation::Reservation;

/// The data that a server and its store exchange about a request, apart from arguments and results.
#[derive(Clone, Default)]
pub(crate) struct TaskContext {
    /// The state of a request that may be served [offline](crate::reads::offline), by a site without a quorum.
    pub(crate) offline: Option<Offline>,
    /// The reserved version ID of a copy or a multipart completion.
    pub(crate) reservation: Option<Reservation>,
    /// The means to start the response before the operation has finished.
    pub(crate) early_response: Option<EarlyResponse>,
}

tokio::task_local! {
    static CONTEXT: RefCell<TaskContext>;
}

impl TaskContext {
    /// Runs `work` in this context.
    pub(crate) fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CONTEXT.scope(RefCell::new(self), work)
    }
}

/// Reads or changes the context. Returns `None` if the task serves no request.
pub(crate) fn with<T>(access: impl FnOnce(&mut TaskContext) -> T) -> Option<T> {
    CONTEXT.try_with(|context| access(&mut context.borrow_mut())).ok()
}

/// Runs `work` with its own value of one field, and also returns the final value. Changes to other fields are kept.
pub(crate) async fn with_field<T, F: Future>(
    field: fn(&mut TaskContext) -> &mut Option<T>,
    value: Option<T>,
    work: F,
) -> (F::Output, Option<T>) {
    let mut context = with(|outer| outer.clone()).unwrap_or_default();
    *field(&mut context) = value;
    let mut scope = pin!(CONTEXT.scope(RefCell::new(context), work));
    let output = scope.as_mut().await;
    let mut context = scope.take_value().unwrap_or_default().into_inner();
    let value = field(&mut context).take();
    with(|outer| {
        *field(&mut context) = field(outer).take();
        *outer = context;
    });
    (output, value)
}

#[cfg(test)]
mod tests {
    use crate::bucket::BucketName;
    use crate::object::version::VersionId;
    use crate::reads::offline;
    use crate::store::reservation::{self, Reservation};

    #[tokio::test]
    async fn nested_scopes_replace_only_their_own_field() {
        let outer = Reservation::default();
        assert!(outer.assign(VersionId::null()));
        let names = vec![BucketName::parse("photos").unwrap()];
        let read = offline::scope(names, async {
            let innermost = async {
                offline::mark_signed();
                reservation::take()
            };
            assert_eq!(Reservation::default().scope(innermost).await, None);
            (offline::candidate().unwrap().is_signed, reservation::take())
        });
        let results = outer.scope(async { (read.await, offline::candidate()) });
        assert_eq!(results.await, ((true, Some(VersionId::null())), None));
    }
}
