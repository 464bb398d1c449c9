//! A serde deserializer for Kubernetes protobuf, so that the same types decode JSON and protobuf. A schema maps field
//! numbers to JSON names; other fields are skipped.

use serde::Deserialize;
use serde::de::value::{BorrowedStrDeserializer, Error};
use serde::de::{DeserializeSeed, Deserializer, Error as _, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde::forward_to_deserialize_any;

/// The media type.
pub(crate) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// The prefix of every Kubernetes protobuf body.
const MAGIC: &[u8] = b"k8s\0";

// Field numbers of the messages that have no schema.
const ENVELOPE_RAW: u32 = 2;
const WATCH_EVENT_TYPE: u32 = 1;
const WATCH_EVENT_OBJECT: u32 = 2;
const RAW_EXTENSION_RAW: u32 = 1;
const QUANTITY_TEXT: u32 = 1;
const TIME_SECONDS: u32 = 1;
const MAP_KEY: u32 = 1;
const MAP_VALUE: u32 = 2;

/// A varint has seven value bits per byte, so 64 bits take this many bytes.
const MAX_VARINT_LEN: u32 = 10;

/// A field's type.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Text,
    Number,
    Bool,
    /// A `Quantity`, decoded as a string.
    Quantity,
    /// A `Time`, decoded as seconds, which avoids formatting and parsing thousands of strings.
    Time,
    Message(&'static [Field]),
    List(&'static Self),
    /// A map with string keys.
    Map(&'static Self),
}

/// A field's number, JSON name and type.
#[derive(Clone, Copy)]
pub(crate) struct Field(pub u32, pub &'static str, pub Kind);

/// Decodes an object from its `runtime.Unknown` envelope.
pub(crate) fn read<'de, T: Deserialize<'de>>(body: &'de [u8], fields: &'static [Field]) -> Result<T, Error> {
    T::deserialize(Value { kind: Kind::Message(fields), raw: object(body)?, remaining: None })
}

/// Splits a watch event into its type and its enveloped object.
pub(crate) fn event(frame: &[u8]) -> Result<(&str, &[u8]), Error> {
    let field = |message, number| find(message, number)?.ok_or_else(truncated);
    let event_type = field(frame, WATCH_EVENT_TYPE)?.text()?;
    let raw_extension = field(frame, WATCH_EVENT_OBJECT)?.bytes();
    Ok((event_type, field(raw_extension, RAW_EXTENSION_RAW)?.bytes()))
}

/// Whether the body contains a complete object.
pub(crate) fn has_complete_object(body: &[u8]) -> bool {
    object(body).is_ok()
}

/// The object inside a `runtime.Unknown` envelope.
fn object(body: &[u8]) -> Result<Raw<'_>, Error> {
    let mut rest = body.strip_prefix(MAGIC).ok_or_else(|| Error::custom("the response is not Kubernetes protobuf"))?;
    while let Some((number, value)) = next_field(&mut rest)? {
        if number == ENVELOPE_RAW {
            return Ok(value);
        }
    }
    Err(Error::custom("the response contains no object"))
}

/// An undecoded field value, by wire type.
#[derive(Clone, Copy)]
enum Raw<'de> {
    Number(u64),
    Bytes(&'de [u8]),
}

impl<'de> Raw<'de> {
    const fn bytes(self) -> &'de [u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Number(_) => &[],
        }
    }

    fn number(self) -> Result<i64, Error> {
        match self {
            Self::Number(number) => Ok(number.cast_signed()),
            Self::Bytes(_) => Err(Error::custom("expected a varint")),
        }
    }

    fn text(self) -> Result<&'de str, Error> {
        std::str::from_utf8(self.bytes()).map_err(Error::custom)
    }

    /// Whether the JSON encoding would have this field. Go's protobuf encodes an unset field as its zero value.
    const fn is_set(self, kind: Kind) -> bool {
        match (self, kind) {
            (Self::Number(number), _) => number != 0,
            (Self::Bytes(bytes), Kind::Text | Kind::Time) => !bytes.is_empty(),
            (Self::Bytes(_), _) => true,
        }
    }
}

fn truncated() -> Error {
    Error::custom("the response is truncated")
}

fn take<'de>(rest: &mut &'de [u8], count: u64) -> Result<&'de [u8], Error> {
    let count = usize::try_from(count).map_err(Error::custom)?;
    let (head, tail) = rest.split_at_checked(count).ok_or_else(truncated)?;
    *rest = tail;
    Ok(head)
}

fn varint(rest: &mut &[u8]) -> Result<u64, Error> {
    // Fast path for one-byte values.
    if let [byte @ ..0x80, tail @ ..] = *rest {
        *rest = tail;
        return Ok((*byte).into());
    }
    let mut value = 0;
    for index in 0..MAX_VARINT_LEN {
        let (byte, tail) = rest.split_first().ok_or_else(truncated)?;
        *rest = tail;
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(Error::custom("varint is too long"))
}

/// The next field of a message.
fn next_field<'de>(rest: &mut &'de [u8]) -> Result<Option<(u32, Raw<'de>)>, Error> {
    if rest.is_empty() {
        return Ok(None);
    }
    let tag = varint(rest)?;
    // The low three bits are the wire type: varint, 64-bit, length-delimited or 32-bit.
    let value = match tag & 7 {
        0 => Raw::Number(varint(rest)?),
        1 => Raw::Bytes(take(rest, 8)?),
        2 => {
            let length = varint(rest)?;
            Raw::Bytes(take(rest, length)?)
        }
        5 => Raw::Bytes(take(rest, 4)?),
        _ => return Err(Error::custom("unknown wire type")),
    };
    Ok(Some((u32::try_from(tag >> 3).map_err(Error::custom)?, value)))
}

/// Finds a field by number, with a linear scan. If it is repeated, the last value wins.
fn find(message: &[u8], field_number: u32) -> Result<Option<Raw<'_>>, Error> {
    let (mut rest, mut last_value) = (message, None);
    while let Some((number, value)) = next_field(&mut rest)? {
        if number == field_number {
            last_value = Some(value);
        }
    }
    Ok(last_value)
}

/// The deserializer for one field value.
struct Value<'a, 'de> {
    kind: Kind,
    raw: Raw<'de>,
    /// The remaining elements of a repeated field. Go encodes them contiguously.
    remaining: Option<RemainingElements<'a, 'de>>,
}

struct RemainingElements<'a, 'de> {
    number: u32,
    /// The unread bytes of the enclosing message.
    rest: &'a mut &'de [u8],
}

impl<'de> RemainingElements<'_, 'de> {
    fn next(&mut self) -> Result<Option<Raw<'de>>, Error> {
        let mut rest = *self.rest;
        let next = next_field(&mut rest)?.filter(|(number, _)| *number == self.number);
        if next.is_some() {
            *self.rest = rest;
        }
        Ok(next.map(|(_, value)| value))
    }
}

impl<'de> Deserializer<'de> for Value<'_, 'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Self { kind, raw, remaining } = self;
        match kind {
            Kind::Text => visitor.visit_borrowed_str(raw.text()?),
            Kind::Number => visitor.visit_i64(raw.number()?),
            Kind::Bool => visitor.visit_bool(raw.number()? != 0),
            Kind::Quantity => visitor.visit_borrowed_str(find(raw.bytes(), QUANTITY_TEXT)?.map_or(Ok(""), Raw::text)?),
            Kind::Time => visitor.visit_i64(find(raw.bytes(), TIME_SECONDS)?.map_or(Ok(0), Raw::number)?),
            Kind::Message(fields) => visitor.visit_map(Message { fields, rest: raw.bytes(), pending: None }),
            Kind::List(kind) => {
                visitor.visit_seq(RepeatedAccess { kind: *kind, first: Some(raw), remaining, value: raw })
            }
            Kind::Map(kind) => {
                visitor.visit_map(RepeatedAccess { kind: *kind, first: Some(raw), remaining, value: raw })
            }
        }
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(BorrowedStrDeserializer::new(self.raw.text()?))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        seq tuple tuple_struct map struct identifier
    }
}

/// The known fields of a message.
struct Message<'de> {
    fields: &'static [Field],
    rest: &'de [u8],
    /// The field whose key was returned last.
    pending: Option<(Field, Raw<'de>)>,
}

impl<'de> MapAccess<'de> for Message<'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        while let Some((number, value)) = next_field(&mut self.rest)? {
            let known = self.fields.iter().find(|Field(known_number, ..)| *known_number == number);
            if let Some(field) = known.filter(|Field(.., kind)| value.is_set(*kind)) {
                let Field(_, name, _) = *field;
                self.pending = Some((*field, value));
                return seed.deserialize(name.into_deserializer()).map(Some);
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let (Field(number, _, kind), raw) = self.pending.take().ok_or_else(truncated)?;
        let value =
            seed.deserialize(Value { kind, raw, remaining: Some(RemainingElements { number, rest: &mut self.rest }) })?;
        // Skip the remaining elements of a repeated field that the visitor ignored.
        let mut remaining = RemainingElements { number, rest: &mut self.rest };
        while remaining.next()?.is_some() {}
        Ok(value)
    }
}

/// A list or a map.
struct RepeatedAccess<'a, 'de> {
    /// The type of the list's elements or the map's values.
    kind: Kind,
    first: Option<Raw<'de>>,
    remaining: Option<RemainingElements<'a, 'de>>,
    /// The value for the last map key.
    value: Raw<'de>,
}

impl<'de> RepeatedAccess<'_, 'de> {
    fn next(&mut self) -> Result<Option<Raw<'de>>, Error> {
        match (self.first.take(), &mut self.remaining) {
            (None, Some(remaining)) => remaining.next(),
            (first, _) => Ok(first),
        }
    }
}

impl<'de> SeqAccess<'de> for RepeatedAccess<'_, 'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Some(raw) = self.next()? else { return Ok(None) };
        seed.deserialize(Value { kind: self.kind, raw, remaining: None }).map(Some)
    }
}

impl<'de> MapAccess<'de> for RepeatedAccess<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let Some(entry) = self.next()? else { return Ok(None) };
        let key = find(entry.bytes(), MAP_KEY)?.map_or(Ok(""), Raw::text)?;
        self.value = find(entry.bytes(), MAP_VALUE)?.unwrap_or(Raw::Bytes(&[]));
        seed.deserialize(BorrowedStrDeserializer::new(key)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(Value { kind: self.kind, raw: self.value, remaining: None })
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;
    use crate::cluster::resources::nodes::node_pod;
    use crate::cluster::wire::convert::pod_view;
    use crate::cluster::wire::partial_pod::StringInterner;
    use crate::cluster::wire::pod_schema::{ERROR_STATUS, PAGE};
    use crate::cluster::wire::pods_api::Page;

    /// Two pods of namespace `fix`, from a real cluster, in both encodings: a restarting pod with a sidecar, and an
    /// unschedulable one.
    const PODS: &[u8] = include_bytes!("../../../tests/fixtures/wire/pods.pb");
    const AS_JSON: &[u8] = include_bytes!("../../../tests/fixtures/wire/pods.json");

    #[test]
    fn protobuf_and_json_decode_to_the_same_pods() {
        let (page, json): (Page, Page) = (read(PODS, PAGE).unwrap(), serde_json::from_slice(AS_JSON).unwrap());
        let views = |page: &Page| {
            let pods = page.items.as_ref().unwrap();
            pods.iter().map(|pod| pod_view(pod, &StringInterner::default()).unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(views(&page), views(&json));
        assert_eq!(views(&page).len(), 2);
        assert_eq!(page.metadata.resource_version, json.metadata.resource_version);
    }

    #[test]
    fn protobuf_and_json_give_the_same_node_usage() {
        let (page, json): (Page, Page) = (read(PODS, PAGE).unwrap(), serde_json::from_slice(AS_JSON).unwrap());
        let node_pods = |page: Page| page.items.unwrap().iter().map(|pod| node_pod(pod).unwrap()).collect::<Vec<_>>();
        let decoded = (node_pods(page), node_pods(json));
        assert_eq!(decoded.0, decoded.1);
        assert!(decoded.0.iter().all(|pod| pod.requests.cpu.is_some() && pod.name.starts_with("fix/")));
    }

    #[test]
    fn an_error_status_is_decoded() {
        let body = b"k8s\0\x0a\x0c\x0a\x02v1\x12\x06Status\x12\x49\x0a\x06\x0a\0\x12\0\x1a\0\x12\x07Failure\x1a\x15pods \"none\" \
            not found\"\x08NotFound*\x12\x0a\x04none\x12\0\x1a\x04pods(\x002\x000\x94\x03\x1a\0\"\0";
        let status = read::<Status>(body, ERROR_STATUS).unwrap();
        assert_eq!((status.code, &*status.message, status.is_not_found()), (404, "pods \"none\" not found", true));
    }

    #[test]
    fn a_truncated_body_is_rejected() {
        // The last four bytes are two empty envelope fields; without them the object is still complete.
        for end in 0..PODS.len() - 4 {
            assert!(!has_complete_object(&PODS[..end]) && read::<Page>(&PODS[..end], PAGE).is_err(), "{end} bytes");
        }
        assert!(has_complete_object(PODS));
    }
}
