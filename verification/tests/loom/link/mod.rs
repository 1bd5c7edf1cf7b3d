//! Calls on a stub connection without sockets.

#[path = "../../../../node/link/src/calling.rs"]
mod calling;
#[path = "../../../../node/link/src/frame.rs"]
pub(crate) mod frame;
#[path = "../../../../node/link/src/queue.rs"]
mod queue;

mod calls;

pub(crate) use trellis_link::{Lane, LinkError, Message};

pub(crate) mod limits {
    //! A stub of the flow-control window, which never blocks a sender.

    use super::Message;

    pub(crate) struct Credit;

    pub(crate) struct ServingPermit;

    pub(crate) struct Window;

    impl Window {
        pub(crate) fn enter(&self, _: &Message) -> std::future::Ready<Option<Credit>> {
            std::future::ready(Some(Credit))
        }
    }
}

pub(crate) mod connection {
    //! A stub connection that consists of its send queue.

    use super::Lane;
    use super::frame::{Frame, Violation};
    use super::limits::{ServingPermit, Window};
    use super::queue::{Queue, Sent};

    pub(crate) trait Receive {
        fn receive(&self, frame: Frame) -> Result<(), Violation>;
    }

    pub(crate) struct Connection {
        pub(crate) lane: Lane,
        pub(crate) window: Window,
        pub(crate) queue: Queue,
    }

    impl Connection {
        pub(crate) fn send(&self, frame: Frame, permit: Option<ServingPermit>) {
            self.queue.push(|queued| queued.short.push_back((frame, permit)));
        }

        pub(crate) fn abandon(&self, number: u64) -> bool {
            self.queue.withdraw(number) != Sent::Everything
        }
    }
}
