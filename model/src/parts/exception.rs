//! Sizes that expect a violation of their claim, because they demonstrate a documented [`Exception`].

use super::Size;
use crate::worlds::exception::Exception;

impl Size {
    /// Makes this size expect a violation of its claim because of `exception`.
    pub(crate) fn expects(self, exception: Exception) -> Self {
        Size {
            about: exception.title(),
            unique: None,
            ..self
        }
    }

    /// The exception that this size must show. Its title is the size's description.
    pub fn exception(&self) -> Option<Exception> {
        let mut all = Exception::ALL.iter().copied();
        all.find(|exception| exception.title() == self.about)
    }
}
