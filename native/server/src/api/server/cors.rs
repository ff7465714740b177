//! Lets a page from an allowed origin read the node's responses.
//!
//! This wraps the gate. A preflight has no credentials, and a page needs to see the gate's
//! refusals too.

use super::Connection;
use crate::api::http::response::HttpResponse;
use crate::inbox::Cancellation;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{self, HeaderName};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tower::{Layer as _, ServiceExt as _, service_fn};
use tower_http::cors::CorsLayer;

/// How long a browser may skip further preflights. Each request's origin is checked in any case.
const PREFLIGHT_AGE_MAX: Duration = Duration::from_mins(10);

/// The headers of the API that a browser would hide from a page.
const EXPOSED_HEADERS: [HeaderName; 6] = [
    header::ETAG,
    header::RETRY_AFTER,
    header::WWW_AUTHENTICATE,
    HeaderName::from_static("raft-revision"),
    HeaderName::from_static("raft-created"),
    HeaderName::from_static("raft-lease"),
];

impl Connection {
    pub(super) fn is_from_allowed_page(&self, request: &Request<Incoming>) -> bool {
        request.headers().contains_key(header::ORIGIN) && self.check_origin(request).is_ok()
    }

    /// Answers a preflight, or handles a request that [is allowed](Self::is_from_allowed_page).
    pub(super) fn handle_for_page(
        self: Arc<Self>,
        request: Request<Incoming>,
        cancellation: Option<Cancellation>,
    ) -> impl Future<Output = Result<HttpResponse, Infallible>> + Send + Unpin {
        // The origin has been checked, so the layer may permit whatever it is asked for.
        let cors = CorsLayer::very_permissive()
            .allow_private_network(true)
            .expose_headers(EXPOSED_HEADERS)
            .max_age(PREFLIGHT_AGE_MAX);
        let handler = service_fn(move |request| self.clone().handle(request, cancellation.clone()));
        Box::pin(cors.layer(handler).oneshot(request))
    }
}
