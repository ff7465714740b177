//! The framing of gRPC messages.
//!
//! tonic doubles its buffer while it encodes, and keeps its largest one for as long as a stream is
//! open. Streams and large replies are therefore encoded here.

use crate::budget::Charge;
use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use futures_util::{Stream, StreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use tonic::{Response, Status};

/// The length of a message's prefix: a compression flag and a 32-bit length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// A segment is closed at about this size, so that no buffer doubles far beyond its content.
const SEGMENT_BYTES: usize = 15 << 10;

/// Keys and values of this length are not copied, so all responses share them with the store.
const SHARED_BYTES_MIN: usize = 512;

/// The length of the first message in `bytes` with its prefix, if the prefix is complete.
pub(crate) fn framed_length(bytes: &[u8]) -> Option<usize> {
    let [_, length @ ..] = *bytes.first_chunk::<PREFIX_BYTES>()?;
    Some(PREFIX_BYTES.saturating_add(u32::from_be_bytes(length) as usize))
}

/// An encoded message in segments, of which some are shared with the store.
#[derive(Clone, Debug, Default)]
pub(super) struct Encoded {
    segments: Vec<Bytes>,
    segment_bytes: usize,
    tail: Vec<u8>,
    pub(super) part: Part,
}

/// How much of its message an [`Encoded`] has.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Part {
    #[default]
    Whole,
    /// The start. Exactly this many bytes must follow.
    First {
        following: usize,
    },
    Later,
}

impl Encoded {
    pub(super) fn of(message: &impl prost::Message) -> Self {
        Self { tail: message.encode_to_vec(), ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.segment_bytes + self.tail.len()
    }

    /// The buffer to append to.
    pub(super) fn tail(&mut self) -> &mut Vec<u8> {
        if self.tail.len() >= SEGMENT_BYTES {
            self.close_tail();
        }
        &mut self.tail
    }

    fn close_tail(&mut self) {
        self.segment_bytes += self.tail.len();
        self.segments.push(Bytes::copy_from_slice(&self.tail));
        self.tail.clear();
    }

    pub(super) fn push_fields(&mut self, message: &impl prost::Message) {
        message.encode(self.tail()).expect("a vector grows as needed");
    }

    pub(super) fn push_shared(&mut self, bytes: &raft_kv_protocol::bytes::Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            return self.tail().extend_from_slice(bytes);
        }
        self.close_tail();
        self.segment_bytes += bytes.len();
        self.segments.push(Bytes::from_owner(bytes.clone()));
    }

    /// The bytes to send. The start of a message gets its prefix.
    pub(super) fn into_segments(mut self) -> Vec<Bytes> {
        let length = match self.part {
            Part::Whole => Some(self.len()),
            Part::First { following } => Some(self.len() + following),
            Part::Later => None,
        };
        if let Some(length) = length {
            let length = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
            self.segments.insert(0, [&[0][..], &length].concat().into());
        }
        self.segments.push(self.tail.into());
        self.segments
    }
}

/// A response with the charge for it, or the status that ends the call.
pub(super) type Outgoing = Result<(Encoded, Option<Charge>), Status>;

/// A response extension with the body to send instead of tonic's.
#[derive(Clone)]
pub(super) struct EncodedBody(Arc<Mutex<Option<Body>>>);

impl EncodedBody {
    /// Sends `responses`, followed by their status. Each stays charged until the next is wanted.
    /// tonic gets the `placeholder`.
    pub(super) fn response<T>(
        placeholder: T,
        responses: impl Stream<Item = Outgoing> + Send + 'static,
    ) -> Response<T> {
        let frames =
            responses.chain(stream::iter([Err(Status::ok(""))])).flat_map(
                |response| match response {
                    Ok((encoded, charge)) => {
                        let frames = encoded.into_segments().into_iter().map(move |segment| {
                            let _held = &charge;
                            Frame::data(segment)
                        });
                        stream::iter(frames).left_stream()
                    }
                    Err(status) => {
                        let mut trailers = HeaderMap::new();
                        // This fails only for binary details, which these statuses do not have.
                        let _ = status.add_header(&mut trailers);
                        // A body ends with its first trailers.
                        stream::iter([Frame::trailers(trailers)]).right_stream()
                    }
                },
            );
        let body = Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>)));
        let mut response = Response::new(placeholder);
        response.extensions_mut().insert(Self(Arc::new(Mutex::new(Some(body)))));
        response
    }

    pub(super) fn take(&self) -> Option<Body> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}
