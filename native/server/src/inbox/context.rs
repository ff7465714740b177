//! Who makes a call, and what the call holds of the budget.

use crate::budget::{Account, Charge};
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::error::Error;
use raft_kv_store::fair::Demand;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The most bytes of events in one fragment of etcd's watch response. With its header, it fits
/// etcd's default of 2 MiB.
pub(crate) const FRAGMENT_BYTES_MAX: usize = (2 << 20) - 256;

/// How a client's responses are encoded, which decides how much memory they take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Binary WebSocket frames, or a raw value.
    Binary,
    /// Our JSON, in which a byte can take six.
    Json,
    /// etcd's gRPC messages.
    Protobuf,
    /// The same, copied and then converted to JSON with base64.
    Gateway,
}

impl Format {
    /// How many times its binary size a message can take.
    pub(crate) fn copies(self) -> usize {
        match self {
            Self::Binary | Self::Protobuf => 1,
            Self::Gateway => 4,
            Self::Json => 7,
        }
    }

    /// Whether a revision of this length is collected in memory before it is sent. Only etcd's API
    /// has a whole revision in one message, and only protobuf can begin that before it is complete.
    pub(crate) fn joins(self, revision_bytes: usize) -> bool {
        self == Self::Gateway || (self == Self::Protobuf && revision_bytes <= FRAGMENT_BYTES_MAX)
    }

    /// The memory for a message of this format.
    pub(crate) fn memory(self, Demand { bytes, revision_bytes, .. }: Demand) -> usize {
        let bytes =
            bytes.saturating_add(if self.joins(revision_bytes) { revision_bytes } else { 0 });
        bytes.saturating_mul(self.copies())
    }
}

/// Tells whether the client has cancelled a call, whose task may not have noticed yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    pub(super) fn cancel(&self) {
        self.0.store(true, Ordering::Release);
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Whether another clone exists.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// An HTTP request or a gRPC call that has passed the gate. Its memory is released with the last
/// clone, so whatever works for the call keeps one.
#[derive(Clone, Debug)]
pub struct CallContext {
    /// On whose behalf its requests are made.
    pub(crate) caller: Caller,
    pub(crate) format: Format,
    /// Set for a call over HTTP/2. Its requests are abandoned once it is cancelled.
    pub(crate) cancellation: Option<Cancellation>,
    held: Arc<Held>,
}

#[derive(Debug)]
struct Held {
    request: Charge,
    reply: Mutex<Option<Charge>>,
}

impl CallContext {
    pub(crate) fn new(caller: Caller, format: Format, request: Charge) -> Self {
        let held = Arc::new(Held { request, reply: Mutex::default() });
        Self { caller, format, cancellation: None, held }
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.cancellation.as_ref().is_some_and(Cancellation::is_cancelled)
    }

    pub(crate) fn account(&self) -> &Account {
        self.held.request.account()
    }

    /// The charge for the call and its request.
    pub(crate) fn charge(&self) -> &Charge {
        &self.held.request
    }

    /// The charge for the latest reply, if that is large.
    pub(crate) fn reply(&self) -> MutexGuard<'_, Option<Charge>> {
        self.held.reply.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The size of that charge.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.reply().as_ref().map_or(0, Charge::bytes)
    }

    /// [Converts](Account::convert) the latest reply.
    pub(crate) async fn encode_reply<T: Send + 'static>(
        &self,
        encode: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let held = self.held.clone();
        Ok(self.account().convert(self.reply_bytes(), move || (encode(), held)).await?.0)
    }

    /// Lowers that charge, once the reply is encoded.
    pub(crate) fn shrink_reply(&self, bytes: usize) {
        if let Some(charge) = &mut *self.reply() {
            charge.shrink_to(bytes);
        }
    }
}
