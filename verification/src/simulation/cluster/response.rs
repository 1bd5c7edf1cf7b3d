//! The response to a client's request.

use trellis_s3api::error::StoreError;

/// The result of a request, as its client sees it.
pub(crate) enum Response<T> {
    /// The store responded.
    Received(Result<T, StoreError>),
    /// The node was already down.
    NotSent,
    /// The node crashed during the request.
    Crashed,
    /// The client abandoned the request after its timeout.
    Abandoned,
}

impl<T> Response<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Response<U> {
        self.and_then(|value| Ok(convert(value)))
    }

    pub(crate) fn and_then<U>(self, convert: impl FnOnce(T) -> Result<U, StoreError>) -> Response<U> {
        match self {
            Response::Received(result) => Response::Received(result.and_then(convert)),
            Response::NotSent => Response::NotSent,
            Response::Crashed => Response::Crashed,
            Response::Abandoned => Response::Abandoned,
        }
    }
}
