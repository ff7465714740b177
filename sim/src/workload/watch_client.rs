//! A client with one watch stream. It reads and acknowledges late, requests progress, replaces its
//! watches, and resumes them at other nodes.

use crate::client::{Api, Context, Stream};
use crate::options::StoreOptions;
use crate::workload::requests::Generator;
use crate::workload::{THINK_MIN, access};
use raft_kv_protocol::api::{Caller, Watch, WatchRequest};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;

/// The number of watches that a client wants.
const WATCHES: usize = 3;

#[derive(Clone, Debug)]
pub(crate) struct WatchClient {
    options: StoreOptions,
    stream: Stream,
    /// The node at which the client resumes its watches next.
    pub(crate) next_node: Option<NodeId>,
}

impl WatchClient {
    pub(crate) fn new(options: StoreOptions) -> Self {
        let mut stream = Stream::default();
        stream.is_slow = true;
        Self { options, stream, next_node: None }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        let Self { options, stream, next_node } = self;
        for (id, result) in stream.receive(cx) {
            if let Err(Error::Compacted { compact_revision }) = result
                && let Some(watch) = stream.remove(cx, id)
            {
                stream.add(cx, Watch { from_revision: Some(compact_revision), ..watch });
            }
        }
        if cx.is_stopped {
            // Even a window of one change must drain in time.
            cx.wake_at(cx.now + cx.options.timing.heartbeat_interval.max(THINK_MIN));
            return stream.acknowledge(cx);
        }
        let think_time = cx.random.duration(THINK_MIN, options.think_max);
        cx.wake_at(cx.now + think_time);
        let moves = cx.random.below(if stream.is_mid_revision { 8 } else { 32 }) == 0;
        if moves || next_node.is_some() || stream.host().is_none() {
            let node = next_node.take().unwrap_or_else(|| cx.random_node());
            stream.move_to(cx, cx.connect(node, Api::Native));
        }
        let Some(replica) = stream.host().and_then(|host| cx.replica(host)) else { return };
        if cx.random.chance(options.acknowledge_ppm) {
            stream.acknowledge(cx);
        }
        let oldest = stream.ids().next();
        match (cx.random.below(32), oldest) {
            (0..3, Some(id)) => _ = stream.remove(cx, id),
            (3..7, _) => stream.send(cx, WatchRequest::Progress { id: None }),
            (7..9, id) => stream.send(cx, WatchRequest::Progress { id }),
            _ => {
                if stream.ids().len() < WATCHES {
                    let watch = Generator::new(cx.random, replica.store(), None).watch();
                    stream.add(cx, watch);
                }
                let user =
                    options.has_auth.then(|| access::caller(replica.store().auth(), cx.random));
                stream.resume(cx, &user.unwrap_or(Caller::Anonymous));
            }
        }
    }
}
