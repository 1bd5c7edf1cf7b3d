//! A connection moves to other threads while it sends a large body, so that small requests do not queue behind it.

use std::future::poll_fn;
use std::task::Poll;

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::activity::Activity;

type Connection = BoxFuture<'static, ()>;

/// Runs a connection to its end: on `downloads` while it sends a large body, and else where it is called.
pub(crate) async fn run(mut connection: Connection, activity: Activity, downloads: Option<Handle>) {
    let Some(downloads) = downloads else {
        return connection.await;
    };
    while let Some(sending) = run_until(connection, || activity.is_downloading()).await {
        // A set ends its task when it is dropped.
        let (mut away, activity) = (JoinSet::new(), activity.clone());
        away.spawn_on(run_until(sending, move || !activity.is_downloading()), &downloads);
        let Some(Ok(Some(back))) = away.join_next().await else {
            return;
        };
        connection = back;
    }
}

/// Gives the connection back when it has to wait and `moves` says so; nothing if it ended.
async fn run_until(mut connection: Connection, moves: impl Fn() -> bool + Sync) -> Option<Connection> {
    let goes_on = poll_fn(|cx| match connection.as_mut().poll(cx) {
        Poll::Ready(()) => Poll::Ready(false),
        Poll::Pending if moves() => Poll::Ready(true),
        Poll::Pending => Poll::Pending,
    });
    goes_on.await.then_some(connection)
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
    fn a_connection_is_away_for_large_bodies_alone_and_ends_with_its_caller() {
        let downloads = Builder::new_multi_thread().build().unwrap();
        let (activity, home) = (Activity::new(1, 1), thread::current().id());
        let ((tell, told), (alive, ended)) = (oneshot::channel(), oneshot::channel::<()>());
        let watched = activity.clone();
        let connection = Box::pin(async move {
            let answer = |version, length: u64| {
                let response = Response::builder().header("content-length", length).body(());
                watched.open(version).until_the_end_of(response.unwrap())
            };
            let (_alive, mut away) = (alive, Vec::new());
            for (version, length) in [
                (Version::HTTP_11, 1 << 30),
                (Version::HTTP_11, 1),
                (Version::HTTP_2, 1 << 30),
            ] {
                let _open = answer(version, length);
                yield_now().await;
                away.push(thread::current().id() != home);
            }
            let _open = answer(Version::HTTP_11, 1 << 30);
            yield_now().await;
            tell.send(away).unwrap();
            std::future::pending().await
        });
        Builder::new_current_thread().build().unwrap().block_on(async {
            tokio::select! {
                () = run(connection, activity, Some(downloads.handle().clone())) => panic!("it has no end"),
                away = told => assert_eq!(away.unwrap(), [true, false, false]),
            }
            ended.await.unwrap_err();
        });
    }
}
