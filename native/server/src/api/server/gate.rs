//! The gate that every HTTP request and gRPC call passes before it is routed.
//!
//! It checks the connection, identifies the caller, requires a log-in unless the route is open,
//! charges the caller's account, and only then receives the body. The result is a [`CallContext`],
//! without which a handler cannot reach the store.

use super::Connection;
use super::body::ChargedBody;
use super::routes::{Access, Route};
use super::upload::Upload;
use crate::api::auth::ANONYMOUS_BYTES_MAX;
use crate::api::etcd::{self, DirectCall};
use crate::api::http::response::{HttpResponse, rejection};
use crate::api::http::{is_grpc, txn};
use crate::budget::{Charge, ELEMENT_BYTES, Tenant};
use crate::inbox::{CallContext, Format};
use crate::options::Traffic;
use crate::transport::PEER_PATH;
use axum::body::{Body, Bytes};
use futures_util::FutureExt as _;
use hyper::body::Body as _;
use hyper::{Method, Request, Version, header};
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::error::Error;
use raft_kv_store::fair::Purpose;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

/// The memory of a call with a small request and a small reply, in bytes.
const CALL_BYTES: usize = 12 << 10;

/// The same for a gRPC stream of watches or renewals. With its headers and one watch, an idle one
/// has been measured at 21 KiB, and is charged 22.
const DUPLEX_BYTES: usize = 18 << 10;

/// The same for any other call that streams or waits.
const STREAM_BYTES: usize = 40 << 10;

/// The memory of a header apart from its text, in bytes.
const HEADER_BYTES: usize = 192;

/// How long the body of a refused call, and of a refused stream, is discarded.
const DISCARD_TIMEOUTS: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(1)];

fn memory_of(request: &Request<Body>, route: Route) -> usize {
    let headers = request.headers().iter();
    let headers = headers.map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    let call_bytes = match (route.is_stream, route.is_duplex) {
        (true, true) => DUPLEX_BYTES,
        (true, false) => STREAM_BYTES,
        (false, _) => CALL_BYTES,
    };
    headers.sum::<usize>() + 3 * target + call_bytes
}

impl Connection {
    /// Lets a request in, and gives it the body that `upload` receives. Also returns that body in
    /// decoded form instead, if the request is a call that is served directly.
    pub(super) async fn admit(
        &self,
        request: &mut Request<Body>,
        mut route: Route,
        upload: &mut Upload,
    ) -> Result<(CallContext, Option<DirectCall>), Error> {
        let api = &self.shared.api;
        if route.access == Access::Metrics
            && (self.channel.traffic == Traffic::Metrics
                || api.settings.options.admission.has_open_metrics)
        {
            route.access = Access::Probe;
        }
        // A browser names the origin when it loads a script. Behind a proxy that may be unknown
        // here, and only a page that has loaded can say so.
        if route.access == Access::Public && api.page.has_file(request.uri().path()) {
            request.headers_mut().remove(header::ORIGIN);
        }
        self.check_connection(request, route).inspect_err(|error| self.log.rejected(error))?;
        let caller = match self.identify(request, route, upload).await {
            Err(Error::Incomplete) if matches!(route.access, Access::Status | Access::Metrics) => {
                self.remote.unverified()
            }
            caller => caller?,
        };
        let (tenant, login) = api.tenant(&caller);
        let account = self.account.switch(tenant, &self.permit);
        account.consumer().count_received(1, 0);
        let needs_slot = !matches!(route.access, Access::Probe | Access::Metrics);
        let has_slot =
            needs_slot && request.uri().path() != PEER_PATH && self.permit.admit_as_client();
        match route.access {
            Access::Metrics if self.remote.certificate_user.is_some() => {}
            Access::Closed | Access::Status | Access::Metrics => login.clone()?,
            Access::Open | Access::Public | Access::Probe => {}
        }
        // A connection without a slot is closed soon, so it serves only short requests.
        if route.purpose == Purpose::Watch && !has_slot {
            return Err(account.refuse());
        }
        let mut charge = account.charge(route.purpose, memory_of(request, route))?;
        if route.is_duplex {
            let context = CallContext::new(caller, route.format, charge);
            *request.body_mut() = std::mem::take(upload).into_stream(
                request.uri().clone(),
                context.clone(),
                login,
                api.message_bytes_max(),
            );
            return Ok((context, None));
        }
        let body = self.receive(request, route, upload, &mut charge, login).await?;
        let call = DirectCall::of(request, &body);
        if call.is_none() {
            *request.body_mut() = body.into();
        }
        Ok((CallContext::new(caller, route.format, charge), call))
    }

    /// Checks the client's certificate, and the request's host and origin.
    fn check_connection(&self, request: &Request<Body>, route: Route) -> Result<(), Error> {
        let api = &self.shared.api;
        let (admission, path) = (&api.settings.options.admission, request.uri().path());
        self.channel.check(api, path, is_grpc(request))?;
        if route.format == Format::Gateway && !admission.has_gateway {
            return Err(Error::Denied { reason: "the gateway is turned off; use gRPC".to_owned() });
        }
        // A call of etcd's API may wait for a lock before it responds at all.
        if request.method() == Method::POST && !self.has_streams.initialized() {
            let _ = self.has_streams.set(());
        }
        let is_plain_http = !self.channel.is_encrypted && route.format != Format::Protobuf;
        if admission.requires_allowed_host && is_plain_http && self.channel.traffic.has_clients() {
            api.hosts.require_named(request)?;
        }
        match route.access {
            // A prober may not know the node's host name.
            Access::Probe => Ok(()),
            _ => self.check_origin(request),
        }
    }

    /// Checks that the request does not come from a foreign web page.
    pub(super) fn check_origin<B>(&self, request: &Request<B>) -> Result<(), Error> {
        let hosts = &self.shared.api.hosts;
        if self.channel.is_encrypted {
            hosts.check_tls_request(request)
        } else {
            hosts.check_request(request)
        }
    }

    async fn identify(
        &self,
        request: &mut Request<Body>,
        route: Route,
        upload: &mut Upload,
    ) -> Result<Caller, Error> {
        let is_scraper = route.access == Access::Metrics && self.remote.certificate_user.is_some();
        if is_scraper || matches!(route.access, Access::Public | Access::Probe) {
            return Ok(self.remote.caller());
        }
        let (api, is_http2) = (&self.shared.api, request.version() == Version::HTTP_2);
        let mut identifying = pin!(api.auth.identify(request.headers(), &self.remote));
        // Credentials that this node knows to be valid need no waiting.
        if let Some(caller) = identifying.as_mut().now_or_never() {
            return caller;
        }
        let account = self.account.switch(Tenant::NoLogin, &self.permit);
        let mut charge = account.charge(route.purpose, memory_of(request, route))?;
        tokio::select! {
            caller = identifying => caller,
            Err(error) = upload.read_ahead(&mut charge), if is_http2 => Err(error),
        }
    }

    /// Receives a whole body, and charges for what decoding it will take.
    async fn receive(
        &self,
        request: &mut Request<Body>,
        route: Route,
        upload: &mut Upload,
        charge: &mut Charge,
        login: Result<(), Error>,
    ) -> Result<Bytes, Error> {
        // The body of a transaction is limited and measured like the gateway's JSON.
        let format = if request.uri().path() == txn::PATH { Format::Gateway } else { route.format };
        let limit = match format {
            _ if login.is_err() => ANONYMOUS_BYTES_MAX,
            Format::Protobuf => self.shared.api.message_bytes_max() + etcd::PREFIX_BYTES,
            // This fits the largest message in base64.
            Format::Gateway => 2 * self.shared.api.message_bytes_max(),
            Format::Binary | Format::Json => self.shared.api.inbox.limits().request_bytes_max,
        };
        let mut body = match upload.read_all(route.format == Format::Protobuf, limit, charge).await
        {
            // The limit that the sender has to meet is that of the keys and values.
            Err(Error::TooLarge { actual, limit: exceeded }) if exceeded == limit as u64 => {
                let limit = self.shared.api.inbox.limits().request_bytes_max as u64;
                return login.and(Err(Error::TooLarge { limit, actual }));
            }
            body => body?,
        };
        charge.account().consumer().count_received(0, body.len());
        // etcd ignores any further message of such a call, but tonic would decode it.
        if route.format == Format::Protobuf {
            body.truncate(etcd::framed_length(&body).unwrap_or(usize::MAX));
        }
        let elements = etcd::count_elements(format, request.uri().path(), &body)?;
        charge.grow(elements.saturating_sub(4) * ELEMENT_BYTES)?;
        Ok(body)
    }

    /// Responds to a request that the gate has refused.
    ///
    /// The rest of the body is read first. Otherwise the stream or the connection would be reset,
    /// and nginx and HAProxy often forward that instead of an error on which the client must act.
    /// A stream has no end to wait for, and a body that is too large may outlast its client's
    /// deadline, so those are read while the response is sent.
    pub(super) async fn refuse(
        &self,
        request: Request<Body>,
        route: Route,
        upload: Upload,
        error: Error,
    ) -> HttpResponse {
        let responds_first = route.is_duplex || matches!(error, Error::TooLarge { .. });
        let response = match route.format {
            Format::Gateway if matches!(error, Error::Denied { .. }) => rejection(&error),
            Format::Protobuf | Format::Gateway => {
                etcd::refusal(request.uri().path(), route.format, error)
            }
            Format::Binary | Format::Json => rejection(&error),
        };
        // With `Expect: 100-continue`, reading the body would prompt the client to send it.
        let is_sending = upload.has_begun() || !request.headers().contains_key(header::EXPECT);
        let is_http2 = request.version() == Version::HTTP_2;
        drop(request);
        let mut discarding = Box::pin(upload.discard());
        if is_sending
            && discarding.as_mut().now_or_never().is_none()
            && let Some(charge) = self.account.get().try_charge(Purpose::Transfer, CALL_BYTES)
        {
            let limit = DISCARD_TIMEOUTS[usize::from(route.is_duplex)];
            let discarding = timeout(limit, discarding).map(|_| drop(charge));
            if responds_first {
                tokio::spawn(discarding);
            } else {
                discarding.await;
            }
        }
        // HTTP/2 queues a body for as long as the client withholds its window.
        if is_http2 && !response.body().is_end_stream() {
            let Some(charge) = self.account.get().try_charge(Purpose::Transfer, CALL_BYTES) else {
                return response.map(|_| Body::empty());
            };
            let context = CallContext::new(self.remote.unverified(), route.format, charge);
            return response.map(|body| {
                Body::new(ChargedBody::new(body, context, self.permit.usage().start()))
            });
        }
        response
    }
}
