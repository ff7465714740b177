//! Blocking HTTP/1.1 requests, each on a connection of its own.

use serde_json::Value;
use std::time::Duration;
use ureq::http::{Request, Response};
use ureq::{Agent, Body, Error};

/// Sends the request `line`, such as `GET /readyz`, with `headers` as lines of `Name: value`.
/// Returns as soon as the response's head has arrived, whatever its status. `timeout` also covers
/// reading the body.
///
/// # Errors
/// The request is malformed, the connection fails, or the timeout passes.
pub fn send(
    address: &str,
    line: &str,
    headers: &str,
    body: &[u8],
    timeout: Duration,
) -> Result<Response<Body>, Error> {
    let (method, path) = line.split_once(' ').unwrap_or_default();
    let mut request = Request::builder().method(method).uri(format!("http://{address}{path}"));
    for header in headers.lines() {
        let (name, value) = header.split_once(": ").unwrap_or_default();
        request = request.header(name, value);
    }
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    config.timeout_global(Some(timeout)).build().new_agent().run(request.body(body)?)
}

/// Like [`send`], but reads the response's body as JSON.
///
/// # Errors
/// The request fails, its status is not 200, or the body is not JSON.
pub fn json(address: &str, line: &str, body: &str, timeout: Duration) -> Result<Value, String> {
    let failed = |error: Error| format!("{line}: {error}");
    let mut response = send(address, line, "", body.as_bytes(), timeout).map_err(failed)?;
    let text = response.body_mut().with_config().read_to_string().map_err(failed)?;
    let value = serde_json::from_str(&text).ok().filter(|_| response.status() == 200);
    value.ok_or_else(|| format!("{line}: {}: {text}", response.status()))
}
