//! Decoding of a pod watch stream: protobuf frames, or JSON lines if the server supports only JSON. Protobuf is
//! cheaper for the server, which has already serialized each event that way for the controllers.

use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use kube::core::Status;
use serde::Deserialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::Error;
use serde_json::value::RawValue;

use super::partial_pod::PartialPod;
use super::pod_schema::{ERROR_STATUS, POD};
use super::protobuf::{self, Field};

/// The stream ends at the first decoding error. A truncated final event is dropped.
pub(crate) type Events = BoxStream<'static, kube::Result<Event>>;

pub(crate) enum Event {
    Applied(PartialPod),
    Deleted(PartialPod),
    /// Carries only a new `resourceVersion`.
    Bookmark(PartialPod),
    Failed(Status),
}

/// The size of the big-endian length that precedes each protobuf frame.
const PREFIX_LEN: usize = 4;

/// Maximum frame size, well above etcd's 1.5 MB object limit.
const MAX_FRAME_LEN: usize = 16 << 20;

pub(crate) fn read(body: BoxStream<'static, kube::Result<Bytes>>, is_protobuf: bool) -> Events {
    let events = stream::try_unfold((body, BytesMut::new()), move |(mut body, mut buffer)| async move {
        loop {
            let event = if is_protobuf { decode_frame(&mut buffer) } else { decode_line(&mut buffer) };
            if let Some(event) = event.map_err(kube::Error::SerdeError)? {
                return Ok(Some((event, (body, buffer))));
            }
            let Some(chunk) = body.try_next().await? else { return Ok(None) };
            buffer.extend_from_slice(&chunk);
        }
    });
    events.boxed()
}

/// Removes one frame from the buffer and decodes it. `None` if the frame is incomplete.
fn decode_frame(buffer: &mut BytesMut) -> Result<Option<Event>, Error> {
    let Some(length) = buffer.first_chunk().map(|length| u32::from_be_bytes(*length)) else { return Ok(None) };
    let length = usize::try_from(length).ok().filter(|length| *length <= MAX_FRAME_LEN);
    let end = PREFIX_LEN + length.ok_or_else(|| Error::custom("watch event is too large"))?;
    if buffer.len() < end {
        return Ok(None);
    }
    let frame = buffer.split_to(end);
    let (kind, object) = protobuf::event(&frame[PREFIX_LEN..]).map_err(Error::custom)?;
    Object::Protobuf(object).event(kind).map(Some)
}

fn decode_line(buffer: &mut BytesMut) -> Result<Option<Event>, Error> {
    #[derive(Deserialize)]
    struct Line<'a> {
        r#type: &'a str,
        #[serde(borrow)]
        object: &'a RawValue,
    }
    let Some(end) = memchr::memchr(b'\n', buffer) else { return Ok(None) };
    let line = buffer.split_to(end + 1);
    let line = serde_json::from_slice::<Line<'_>>(&line)?;
    Object::Json(line.object.get()).event(line.r#type).map(Some)
}

enum Object<'a> {
    Protobuf(&'a [u8]),
    Json(&'a str),
}

impl Object<'_> {
    fn event(&self, kind: &str) -> Result<Event, Error> {
        match kind {
            "ADDED" | "MODIFIED" => self.read(POD).map(Event::Applied),
            "DELETED" => self.read(POD).map(Event::Deleted),
            "BOOKMARK" => self.read(POD).map(Event::Bookmark),
            "ERROR" => self.read(ERROR_STATUS).map(Event::Failed),
            _ => Err(Error::custom("unknown watch event type")),
        }
    }

    fn read<T: DeserializeOwned>(&self, fields: &'static [Field]) -> Result<T, Error> {
        match self {
            Self::Protobuf(bytes) => protobuf::read(bytes, fields).map_err(Error::custom),
            Self::Json(text) => serde_json::from_slice(text.as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// Captured from a real cluster: a pod's creation and deletion, a bookmark, and a 410 Gone.
    const FRAMES: &[u8] = include_bytes!("../../../tests/fixtures/wire/events.pb");
    const LINES: &[u8] = include_bytes!("../../../tests/fixtures/wire/events.jsonl");

    async fn decode_all(bytes: &'static [u8], chunk_size: usize, is_protobuf: bool) -> Vec<String> {
        let body = stream::iter(bytes.chunks(chunk_size).map(|chunk| Ok(Bytes::from(chunk)))).boxed();
        let abbreviate = |event| match event {
            Ok(Event::Applied(pod)) => format!("+{}", pod.metadata.name.unwrap()),
            Ok(Event::Deleted(pod)) => format!("-{}", pod.metadata.name.unwrap()),
            Ok(Event::Bookmark(pod)) => pod.metadata.resource_version.map(|_| "version".to_owned()).unwrap(),
            Ok(Event::Failed(status)) => status.code.to_string(),
            Err(_) => "unreadable".to_owned(),
        };
        read(body, is_protobuf).map(abbreviate).collect().await
    }

    #[rstest]
    #[tokio::test]
    async fn events_are_decoded_at_any_chunk_size(#[values(1, 700, 100_000)] chunk_size: usize) {
        let expected = ["+one", "+one", "-one", "version", "410"];
        for (bytes, is_protobuf) in [(FRAMES, true), (LINES, false)] {
            assert_eq!(decode_all(bytes, chunk_size, is_protobuf).await, expected);
            let truncated = &bytes[..bytes.len() - 1];
            assert_eq!(decode_all(truncated, chunk_size, is_protobuf).await, expected[..4]);
            assert_eq!(decode_all(bytes, chunk_size, !is_protobuf).await, ["unreadable"]);
        }
    }
}
