//! Reads request bodies, within limits on their size and time.

use crate::api::auth::{ANONYMOUS_BYTES_MAX, Remote};
use axum::body::Body;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::Request;
use hyper::body::Body as _;
use hyper::header;
use hyper::http::request::Parts;
use raft_core::bytes::Bytes;
use raft_core::error::Error;
use raft_net::websocket::invalid;
use std::time::Duration;
use tokio::time::timeout;

/// The timeout for reading a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of bytes to [`discard`] from an unwanted request body.
const DISCARD_BYTES_MAX: usize = 64 << 20;

/// How long [`discard`] waits for the next chunk. A client that is still sending needs far less.
const DISCARD_CHUNK_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads a whole request with a body of at most `limit` bytes.
///
/// # Errors
/// The body is too large, malformed or late, or its sender has not logged in and it exceeds
/// [`ANONYMOUS_BYTES_MAX`].
pub(crate) async fn read_request(
    request: Request<Body>,
    limit: usize,
) -> Result<(Parts, Bytes), Error> {
    let login_error = Remote::of(request.extensions()).login_error.clone();
    let limit = if login_error.is_some() { limit.min(ANONYMOUS_BYTES_MAX) } else { limit };
    let too_large =
        |actual: u64| login_error.unwrap_or(Error::TooLarge { limit: limit as u64, actual });
    let declared = request.body().size_hint().lower();
    if declared > limit as u64 {
        discard_request(request).await;
        return Err(too_large(declared));
    }
    let (head, mut body) = request.into_parts();
    match timeout(BODY_TIMEOUT, Limited::new(&mut body, limit).collect()).await {
        Ok(Ok(body)) => Ok((head, Bytes::copy_from_slice(&body.to_bytes()))),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            discard(body).await;
            Err(too_large(limit as u64 + 1))
        }
        Ok(Err(error)) => {
            Err(invalid(&format!("cannot read the request body ({error}); send it again")))
        }
        Err(_) => Err(invalid("the request body did not arrive in 10 seconds; send it again")),
    }
}

/// Reads and drops an unwanted request. A client whose connection is closed while it is still
/// sending would never see the error response.
pub(crate) async fn discard_request(request: Request<Body>) {
    // With `Expect: 100-continue`, reading the body would prompt the client to send it.
    if !request.headers().contains_key(header::EXPECT) {
        discard(request.into_body()).await;
    }
}

async fn discard(mut body: Body) {
    let draining = async {
        let mut bytes = 0;
        while let Ok(Some(Ok(frame))) = timeout(DISCARD_CHUNK_TIMEOUT, body.frame()).await
            && bytes < DISCARD_BYTES_MAX
        {
            bytes += frame.data_ref().map_or(0, |data| data.len());
        }
    };
    let _ = timeout(BODY_TIMEOUT, draining).await;
}
