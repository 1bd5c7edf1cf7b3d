//! How a request to a peer and its reply are laid out in a message: the tag, the encoding, and the use of the body.
//!
//! The [table of messages](crate::messages) assigns a framing to each. The framings are irregular, and must stay so,
//! because the previous release uses them.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_link::Message;

use crate::wire::{DecodeError, decode, encode};

/// A request to a peer. A row in the [table of messages](crate::messages) implements this trait.
pub(crate) trait PeerRequest: Sized + Send + Sync + 'static {
    type Reply: Send + 'static;

    fn to_message(&self) -> Message;

    fn from_message(message: &Message) -> Result<Self, FramingError>;

    fn encode_reply(reply: &Self::Reply) -> Message;

    /// Returns `None` for any other message, such as a rejection.
    fn decode_reply(message: &Message) -> Option<Self::Reply>;
}

/// Why a message does not hold a value of the expected type.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FramingError {
    /// The message has another tag or variant, or its JSON has another structure.
    #[error("an unexpected message")]
    Unexpected,
    #[error(transparent)]
    Undecodable(#[from] DecodeError),
}

/// Receives the type of each message, most of which are private.
pub trait MessageVisitor {
    /// Visits a head or body that is encoded with postcard.
    fn postcard<T: Serialize + DeserializeOwned>(&mut self, name: &str);

    /// Visits a head that is encoded with postcard, as the variant of an enum with this index.
    fn postcard_variant<T: Serialize + DeserializeOwned>(&mut self, name: &str, index: u8);

    /// Visits a head or body that is encoded as JSON.
    fn json<T: Serialize + DeserializeOwned>(&mut self, name: &str);

    /// Visits a head that is encoded as JSON, as the variant of an enum with this name.
    fn json_variant<T: Serialize + DeserializeOwned>(&mut self, name: &str, variant: &str);
}

/// The layout of a value in a message. For a reply, `tag` is that of its request.
pub(crate) trait Framing<T> {
    fn encode(&self, tag: u8, value: &T) -> Message;

    fn decode(&self, tag: u8, message: &Message) -> Result<T, FramingError>;

    /// Visits the types that the message contains.
    fn visit(&self, visitor: &mut impl MessageVisitor, name: &str);
}

/// The head is the tag, followed by the [encoded](encode) value.
pub(crate) struct Tagged;

impl<T: Serialize + DeserializeOwned> Framing<T> for Tagged {
    fn encode(&self, tag: u8, value: &T) -> Message {
        tagged(tag, value)
    }

    fn decode(&self, tag: u8, message: &Message) -> Result<T, FramingError> {
        Ok(decode(after_tag(tag, message)?)?)
    }

    fn visit(&self, visitor: &mut impl MessageVisitor, name: &str) {
        visitor.postcard::<T>(name);
    }
}

/// The head is only the [encoded](encode) value.
pub(crate) struct Untagged;

impl<T: Serialize + DeserializeOwned> Framing<T> for Untagged {
    fn encode(&self, _: u8, value: &T) -> Message {
        message_of(value)
    }

    fn decode(&self, _: u8, message: &Message) -> Result<T, FramingError> {
        Ok(decode(&message.head)?)
    }

    fn visit(&self, visitor: &mut impl MessageVisitor, name: &str) {
        visitor.postcard::<T>(name);
    }
}

/// The head is only the tag.
pub(crate) struct TagOnly;

impl<T: Default> Framing<T> for TagOnly {
    fn encode(&self, tag: u8, _: &T) -> Message {
        head_only(vec![tag].into())
    }

    fn decode(&self, tag: u8, message: &Message) -> Result<T, FramingError> {
        after_tag(tag, message)?.is_empty().then(T::default).ok_or(FramingError::Unexpected)
    }

    fn visit(&self, _: &mut impl MessageVisitor, _: &str) {}
}

/// Like [`Tagged`], for requests that share a tag: the value is encoded as the variant of an enum with this index.
pub(crate) struct Variant(pub u8);

impl<T: Serialize + DeserializeOwned> Framing<T> for Variant {
    fn encode(&self, tag: u8, value: &T) -> Message {
        tagged(tag, &(self.0, value))
    }

    fn decode(&self, tag: u8, message: &Message) -> Result<T, FramingError> {
        let (index, value): (u8, T) = Tagged.decode(tag, message)?;
        if index == self.0 { Ok(value) } else { Err(FramingError::Unexpected) }
    }

    fn visit(&self, visitor: &mut impl MessageVisitor, name: &str) {
        visitor.postcard_variant::<T>(name, self.0);
    }
}

/// The head is the tag, followed by JSON. Later versions can add fields, which older versions ignore.
pub(crate) struct Json;

impl<T: Serialize + DeserializeOwned> Framing<T> for Json {
    fn encode(&self, tag: u8, value: &T) -> Message {
        tagged_json(tag, value)
    }

    fn decode(&self, tag: u8, message: &Message) -> Result<T, FramingError> {
        from_json(after_tag(tag, message)?)
    }

    fn visit(&self, visitor: &mut impl MessageVisitor, name: &str) {
        visitor.json::<T>(name);
    }
}

/// Like [`Json`], for requests that share a tag: the value is encoded as the variant of an enum with this name. That
/// is `"name"` for a unit struct, and `{"name":value}` for any other type.
pub(crate) struct JsonVariant(pub &'static str);

impl<T: Serialize + DeserializeOwned> Framing<T> for JsonVariant {
    fn encode(&self, tag: u8, value: &T) -> Message {
        if size_of::<T>() == 0 {
            return tagged_json(tag, &self.0);
        }
        tagged_json(tag, &BTreeMap::from([(self.0, value)]))
    }

    fn decode(&self, tag: u8, message: &Message) -> Result<T, FramingError> {
        if size_of::<T>() == 0 {
            let name: String = Json.decode(tag, message)?;
            return if name == self.0 { from_json(b"null") } else { Err(FramingError::Unexpected) };
        }
        let mut variants: BTreeMap<String, T> = Json.decode(tag, message)?;
        variants.remove(self.0).ok_or(FramingError::Unexpected)
    }

    fn visit(&self, visitor: &mut impl MessageVisitor, name: &str) {
        visitor.json_variant::<T>(name, self.0);
    }
}

/// The body is the value itself. The head is the tag and `null`, and is not checked.
pub(crate) struct RawBody;

impl Framing<Bytes> for RawBody {
    fn encode(&self, tag: u8, value: &Bytes) -> Message {
        Message { body: value.clone(), ..tagged_json(tag, &()) }
    }

    fn decode(&self, _: u8, message: &Message) -> Result<Bytes, FramingError> {
        Ok(message.body.clone())
    }

    fn visit(&self, _: &mut impl MessageVisitor, _: &str) {}
}

/// Like [`RawBody`], for JSON that may not fit into a head.
pub(crate) struct JsonBody;

impl<T: Serialize + DeserializeOwned> Framing<T> for JsonBody {
    fn encode(&self, tag: u8, value: &T) -> Message {
        RawBody.encode(tag, &Bytes::from(to_json(value)))
    }

    fn decode(&self, _: u8, message: &Message) -> Result<T, FramingError> {
        from_json(&message.body)
    }

    fn visit(&self, visitor: &mut impl MessageVisitor, name: &str) {
        visitor.json::<T>(name);
    }
}

/// A page of a list: a [`Json`] head, and the [encoded](encode) items in the body. A malformed body has no items.
pub(crate) struct Page;

impl<Head, Items> Framing<(Head, Items)> for Page
where
    Head: Serialize + DeserializeOwned,
    Items: Serialize + DeserializeOwned + Default,
{
    fn encode(&self, tag: u8, (head, items): &(Head, Items)) -> Message {
        Message { body: encode(items), ..tagged_json(tag, head) }
    }

    fn decode(&self, tag: u8, message: &Message) -> Result<(Head, Items), FramingError> {
        Ok((Json.decode(tag, message)?, decode(&message.body).unwrap_or_default()))
    }

    fn visit(&self, visitor: &mut impl MessageVisitor, name: &str) {
        visitor.json::<Head>(name);
        visitor.postcard::<Items>(&format!("{name}-body"));
    }
}

/// A head with this framing, and a body that is passed on unchanged.
pub(crate) struct WithBody<F>(pub F);

impl<T, F: Framing<T>> Framing<(T, Bytes)> for WithBody<F> {
    fn encode(&self, tag: u8, (head, body): &(T, Bytes)) -> Message {
        Message { body: body.clone(), ..self.0.encode(tag, head) }
    }

    fn decode(&self, tag: u8, message: &Message) -> Result<(T, Bytes), FramingError> {
        Ok((self.0.decode(tag, message)?, message.body.clone()))
    }

    fn visit(&self, visitor: &mut impl MessageVisitor, name: &str) {
        self.0.visit(visitor, name);
    }
}

/// A message that consists of a tag and an encoded value.
pub(crate) fn tagged(tag: u8, value: &impl Serialize) -> Message {
    head_only([&[tag][..], &encode(value)[..]].concat().into())
}

/// A message that consists of an encoded value.
pub(crate) fn message_of(value: &impl Serialize) -> Message {
    head_only(encode(value))
}

fn tagged_json(tag: u8, value: &impl Serialize) -> Message {
    head_only([vec![tag], to_json(value)].concat().into())
}

fn head_only(head: Bytes) -> Message {
    Message { head, body: Bytes::new() }
}

fn after_tag(tag: u8, message: &Message) -> Result<&[u8], FramingError> {
    message.head.strip_prefix(&[tag]).ok_or(FramingError::Unexpected)
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the keys in a message are strings or numbers")
}

fn from_json<T: DeserializeOwned>(text: &[u8]) -> Result<T, FramingError> {
    serde_json::from_slice(text).map_err(|_| FramingError::Unexpected)
}
