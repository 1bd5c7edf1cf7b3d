//! Calls on a connection, which stands in for the sockets.

#[path = "../../../../node/link/src/asking.rs"]
mod asking;
#[path = "../../../../node/link/src/frame.rs"]
pub(crate) mod frame;
#[path = "../../../../node/link/src/queue.rs"]
mod queue;

mod calls;

pub(crate) use trellis_node::link::{Lane, LinkError, Message, PeerId};

pub(crate) mod limits {
    //! There is always room.

    use super::Message;

    pub(crate) struct Credit;

    pub(crate) struct Turn;

    pub(crate) struct Window;

    impl Window {
        pub(crate) fn enter(&self, _: &Message) -> std::future::Ready<Option<Credit>> {
            std::future::ready(Some(Credit))
        }
    }
}

pub(crate) mod connection {
    //! What is left of a connection without its sockets.

    use super::Lane;
    use super::frame::{Frame, Violation};
    use super::limits::{Turn, Window};
    use super::queue::Queue;

    pub(crate) trait Receive {
        fn receive(&self, frame: Frame) -> Result<(), Violation>;
    }

    pub(crate) struct Connection {
        pub(crate) lane: Lane,
        pub(crate) window: Window,
        pub(crate) queue: Queue,
    }

    impl Connection {
        pub(crate) fn send(&self, frame: Frame, holds: Option<Turn>) {
            self.queue.push(|waiting| waiting.frames.push_back((frame, holds)));
        }
    }
}
