//! The browser's side of one connection attempt: a probe, and a WebSocket with binary frames.

use crate::browser::dom::{self, Result};
use raft_core::wire::Frame;
use wasm_bindgen::closure::Closure;
use wasm_bindgen::prelude::wasm_bindgen;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::js_sys::{Error, Function, Reflect, Uint8Array};
use web_sys::{BinaryType, Event, MessageEvent, RequestInit, RequestMode, WebSocket};

/// What happened to a [`Socket`].
pub(super) enum SocketEvent {
    Opened,
    Message(Vec<u8>),
    Closed,
}

/// A WebSocket to a node's client endpoint. Dropping it closes it, without a further event.
pub(super) struct Socket(WebSocket);

impl Socket {
    /// Starts to connect. Fails if the browser refuses the address.
    pub(super) fn open(
        is_secure: bool,
        address: &str,
        on_event: Box<dyn Fn(SocketEvent)>,
    ) -> Result<Self> {
        let scheme = if is_secure { "wss" } else { "ws" };
        let socket = Self(WebSocket::new(&format!("{scheme}://{address}/v1/client"))?);
        socket.0.set_binary_type(BinaryType::Arraybuffer);
        let listener: Box<dyn Fn(Event)> = Box::new(move |event| {
            on_event(match &*event.type_() {
                "open" => SocketEvent::Opened,
                "message" => SocketEvent::Message(payload(event.unchecked_ref())),
                _ => SocketEvent::Closed,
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

/// Reports whether `address` responds to HTTP within `timeout_ms`.
///
/// Browsers delay a WebSocket for longer after each failure, Firefox for up to a minute (RFC 6455
/// §7.2.3). They do not delay other requests, so a reconnection waits for this probe to succeed.
pub(super) fn probe(
    is_secure: bool,
    address: &str,
    timeout_ms: i32,
    on_result: Box<dyn FnOnce(bool)>,
) {
    let url = format!("{}://{address}/livez", if is_secure { "https" } else { "http" });
    let options = RequestInit::new();
    options.set_mode(RequestMode::NoCors);
    dom::report(Reflect::set(&options, &"signal".into(), &abort_after(timeout_ms)).map(drop));
    let settled = Closure::once(|result: JsValue| on_result(!result.is_instance_of::<Error>()));
    drop(dom::window().fetch_with_str_and_init(&url, &options).then2(&settled, &settled));
    settled.into_js_value();
}
