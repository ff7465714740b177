//! The browser's side of one connection attempt: a probe, and a WebSocket with binary frames.

use crate::browser::dom::{self, Result};
use raft_kv_protocol::wire::Frame;
use std::cell::Cell;
use wasm_bindgen::closure::Closure;
use wasm_bindgen::prelude::wasm_bindgen;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::js_sys::{Error, Function, Promise, Reflect, Uint8Array};
use web_sys::{BinaryType, Event, MessageEvent, RequestInit, RequestMode, Response, WebSocket};

/// What happened to a [`Socket`].
pub(super) enum SocketEvent {
    Opened,
    Message(Vec<u8>),
    Closed { has_opened: bool },
}

/// A WebSocket to a node's client endpoint. Dropping it closes it, without a further event.
pub(super) struct Socket(WebSocket);

impl Socket {
    /// Starts to connect to an `http` or `https` URL. Fails if the browser refuses the address.
    pub(super) fn open(url: &str, on_event: Box<dyn Fn(SocketEvent)>) -> Result<Self> {
        let socket = Self(WebSocket::new(&url.replacen("http", "ws", 1))?);
        socket.0.set_binary_type(BinaryType::Arraybuffer);
        let has_opened = Cell::new(false);
        let listener: Box<dyn Fn(Event)> = Box::new(move |event| {
            on_event(match &*event.type_() {
                "open" => {
                    has_opened.set(true);
                    SocketEvent::Opened
                }
                "message" => SocketEvent::Message(payload(event.unchecked_ref())),
                _ => SocketEvent::Closed { has_opened: has_opened.get() },
            });
        });
        socket.set_listener(Some(Closure::wrap(listener).into_js_value().unchecked_ref()));
        Ok(socket)
    }

    /// Queues a frame. The socket must have opened.
    pub(super) fn send(&self, frame: &Frame) {
        dom::report(self.0.send_with_u8_array(&frame.encode()));
    }

    fn set_listener(&self, listener: Option<&Function>) {
        self.0.set_onopen(listener);
        self.0.set_onmessage(listener);
        self.0.set_onclose(listener);
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.set_listener(None);
        dom::report(self.0.close());
    }
}

/// The bytes of a binary message. A text message counts as empty, which is no valid frame.
fn payload(event: &MessageEvent) -> Vec<u8> {
    let data = event.data();
    if data.is_string() { Vec::new() } else { Uint8Array::new(&data).to_vec() }
}

#[wasm_bindgen]
extern "C" {
    #[wasm_bindgen(js_namespace = AbortSignal, js_name = timeout)]
    fn abort_after(delay_ms: i32) -> JsValue;
}

/// Reports whether `url` responds within `timeout_ms`.
///
/// Browsers delay a WebSocket for longer after each failure, Firefox for up to a minute (RFC 6455
/// §7.2.3). They do not delay other requests, so a reconnection waits for this probe to succeed.
pub(super) fn probe(url: &str, timeout_ms: i32, on_result: Box<dyn FnOnce(bool)>) {
    let options = RequestInit::new();
    options.set_mode(RequestMode::NoCors);
    let on_settled = move |result: JsValue| on_result(!result.is_instance_of::<Error>());
    settle(&fetch(url, &options, timeout_ms), Box::new(on_settled));
}

/// Finds out why the page's own server has refused a WebSocket at `url`, as a clause. `None` if it
/// does not respond.
///
/// Browsers hide the response to a failed handshake, so this repeats the request without the
/// upgrade. It is a POST, because only that carries the same `Origin` header.
pub(super) fn explain(url: &str, timeout_ms: i32, on_result: Box<dyn FnOnce(Option<String>)>) {
    let options = RequestInit::new();
    options.set_method("POST");
    let on_response = move |response: JsValue| {
        let response = response.dyn_into::<Response>().ok();
        let Some((status, Ok(body))) = response.map(|it| (it.status(), it.text())) else {
            return on_result(None);
        };
        let on_body = move |body: JsValue| {
            on_result(Some(refusal(status, &body.as_string().unwrap_or_default())));
        };
        settle(&body, Box::new(on_body));
    };
    settle(&fetch(url, &options, timeout_ms), Box::new(on_response));
}

fn refusal(status: u16, body: &str) -> String {
    let body: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
    match (body["error"]["code"].as_str(), body["error"]["message"].as_str()) {
        // The node has found no other fault than the missing upgrade.
        (Some("invalid"), _) => {
            "the node accepts this page, but no WebSocket reaches it; if there \
                                 is a proxy, let it forward the Upgrade and Connection headers"
                .to_owned()
        }
        (_, Some(message)) if message.contains("client certificate is required") => {
            "the node requires a client certificate, and this browser has shown none; run raft-cli \
             ui, which serves this page with the certificate of raft-cli"
                .to_owned()
        }
        (_, Some(message)) => message.trim_start_matches("denied: ").to_owned(),
        _ => format!("a proxy responds with HTTP status {status}; check the node behind it"),
    }
}

fn fetch(url: &str, options: &RequestInit, timeout_ms: i32) -> Promise {
    dom::report(Reflect::set(options, &"signal".into(), &abort_after(timeout_ms)).map(drop));
    dom::window().fetch_with_str_and_init(url, options)
}

/// Calls `on_settled` with the promise's value or its error.
fn settle(promise: &Promise, on_settled: Box<dyn FnOnce(JsValue)>) {
    let settled = Closure::once(on_settled);
    drop(promise.then2(&settled, &settled));
    settled.into_js_value();
}
