//! A connection moves to other threads while it sends a large body, so that small requests do not queue behind it.

use std::future::poll_fn;
use std::task::Poll;

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::activity::Activity;

type Connection = BoxFuture<'static, ()>;

/// Runs a connection until it ends: on the `downloads` runtime while it sends a large body, and otherwise in the
/// calling task.
pub(crate) async fn run(mut connection: Connection, activity: Activity, downloads: Option<Handle>) {
    let Some(downloads) = downloads else {
        return connection.await;
    };
    while let Some(sending) = run_until(connection, || activity.is_downloading()).await {
        // Dropping a `JoinSet` aborts its task.
        let mut tasks = JoinSet::new();
        let activity = activity.clone();
        tasks.spawn_on(run_until(sending, move || !activity.is_downloading()), &downloads);
        let Some(Ok(Some(returned))) = tasks.join_next().await else {
            return;
        };
        connection = returned;
    }
}

/// Polls the connection, and returns it once it is pending and `should_move` returns true. Returns `None` if it ended.
async fn run_until(mut connection: Connection, should_move: impl Fn() -> bool + Sync) -> Option<Connection> {
    let is_running = poll_fn(|cx| match connection.as_mut().poll(cx) {
        Poll::Ready(()) => Poll::Ready(false),
        Poll::Pending if should_move() => Poll::Ready(true),
        Poll::Pending => Poll::Pending,
    });
    is_running.await.then_some(connection)
}

#[cfg(test)]
mod tests {
    use std::thread;

    use hyper::{Response, Version};
    use tokio::runtime::Builder;
    use tokio::sync::oneshot;
    use tokio::task::yield_now;

    use super::*;

    #[test]
    fn connection_changes_runtime_only_for_downloads_and_ends_with_its_caller() {
        let downloads = Builder::new_multi_thread().build().unwrap();
        let activity = Activity::new(1, 1);
        let home_thread = thread::current().id();
        let (sender, receiver) = oneshot::channel();
        let (alive, ended) = oneshot::channel::<()>();
        let connection_activity = activity.clone();
        let connection = Box::pin(async move {
            let response = |version, length: u64| {
                let response = Response::builder().header("content-length", length).body(());
                connection_activity.open_request(version, Default::default()).attach_to(response.unwrap())
            };
            let _alive = alive;
            let mut has_moved = Vec::new();
            for (version, length) in [(Version::HTTP_11, 1 << 30), (Version::HTTP_11, 1), (Version::HTTP_2, 1 << 30)] {
                let _open = response(version, length);
                yield_now().await;
                has_moved.push(thread::current().id() != home_thread);
            }
            let _open = response(Version::HTTP_11, 1 << 30);
            yield_now().await;
            sender.send(has_moved).unwrap();
            std::future::pending().await
        });
        Builder::new_current_thread().build().unwrap().block_on(async {
            tokio::select! {
                () = run(connection, activity, Some(downloads.handle().clone())) => panic!("the connection must not end"),
                has_moved = receiver => assert_eq!(has_moved.unwrap(), [true, false, false]),
            }
            ended.await.unwrap_err();
        });
    }
}
