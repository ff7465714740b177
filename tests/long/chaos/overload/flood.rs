//! One hostile behaviour, drawn from a seed: who calls a method, how often at once, and how badly.

use super::data::{Data, PREFIX};
use super::http2::Framing;
use super::methods::Method;
use super::payload::Payload;
use super::values::Values;
use super::{protobuf, routes, size};
use crate::random::Random;
use prost::Message as _;
use raft_kv_etcd_api::etcdserverpb::PutRequest;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// A flood has no more different messages once it reaches one of these.
const MESSAGES_MAX: usize = 5_000;
const PAYLOAD_BYTES_MAX: usize = 1 << 20;
const CHOICES_MAX: usize = 30_000;

/// The most HTTP/2 streams of a flood, over all its connections.
const STREAMS_MAX: usize = 4_096;

/// How much earlier the floods with few connections begin, so that they can connect at all.
const HEAD_START: Duration = Duration::from_millis(500);

pub(super) struct Flood {
    name: String,
    pub(super) caller: Caller,
    pub(super) transport: Transport,
    pub(super) payload: Payload,
    /// The nodes under attack. The leader is 0.
    pub(super) nodes: Range<usize>,
    pub(super) connections: usize,
    /// The concurrent streams of an HTTP/2 connection. Any other connection is one stream.
    pub(super) streams: usize,
    /// How many messages or requests a stream sends at once.
    pub(super) burst: usize,
    pub(super) reading: Reading,
    pub(super) ending: Ending,
    /// When it begins, after the start of its attack.
    pub(super) delay: Duration,
}

/// What a flood concentrates on. Some faults need several rare choices together, which independent
/// draws would hardly ever make.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Theme {
    Mixed,
    /// Many connections that write their own HTTP/2 frames.
    Framing,
    /// A user's malformed messages.
    Corruption,
    /// A reader's few calls, which stay open.
    Listening,
}

impl Theme {
    /// The theme of the flood with this seed.
    pub(super) fn of(seed: u32) -> Self {
        [Self::Mixed, Self::Framing, Self::Corruption, Self::Listening][seed as usize % 4]
    }
}

#[derive(Clone, Copy)]
pub(super) enum Caller {
    Anonymous,
    /// Has a token that is not genuine.
    Forger,
    /// Has a wrong password.
    Guesser,
    User(&'static str),
}

pub(super) enum Transport {
    Http1(Head),
    Http2(Head),
    /// HTTP/2 without a library.
    Frames(Head, Framing),
    WebSocket {
        is_json: bool,
    },
}

pub(super) struct Head {
    pub(super) method: &'static str,
    pub(super) target: String,
    pub(super) content_type: &'static str,
    /// Whether a burst is the body of one request.
    pub(super) is_streaming: bool,
    /// Whether that body goes on after the burst.
    pub(super) stays_open: bool,
    /// The length of a header that means nothing.
    pub(super) padding_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    Fast,
    Slow,
    Never,
    /// Reads for a moment, with the largest windows, and then no longer serves its socket.
    Freezes,
}

/// What a stream does about its burst.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// Sends the next one.
    Repeats,
    /// Stays open after it.
    Holds,
    /// Withholds its last byte.
    Unfinished,
    /// Gives up after this time, and starts again. HTTP/2 keeps the connection.
    Abandons(Duration),
    /// Closes the connection after this time, and starts again.
    Disconnects(Duration),
}

impl Flood {
    pub(super) fn draw(seed: u32, method: &Method, data: Data) -> Self {
        let mut random = Random::new(seed.into());
        if matches!(method, Method::DeleteAll) {
            let values = &mut Values::new(&mut random, data, true);
            return Self {
                name: method.to_string(),
                transport: Transport::draw(method, values, &mut random, false),
                payload: Payload::new(&encode(method, values)),
                connections: 1,
                streams: 1,
                ending: Ending::Holds,
                delay: 2 * HEAD_START,
                ..Self::ordinary()
            };
        }
        if let Method::Cold(work) = method {
            let timeout = Duration::from_millis(100);
            let values = &mut Values::new(&mut random, data, true);
            return Self {
                name: method.to_string(),
                transport: Transport::draw(method, values, &mut random, false),
                payload: Payload::new(&work.messages(data, &mut random)),
                nodes: random.pick(&[&(0..1), &(1..2), &(0..3)]).clone(),
                connections: random.pick(&[1, 4, 32]),
                streams: random.pick(&[16, 100]),
                ending: random.pick(&[Ending::Repeats, Ending::Repeats, Ending::Abandons(timeout)]),
                ..Self::ordinary()
            };
        }
        let theme = Theme::of(seed);
        let has_own_frames = theme == Theme::Framing;
        // Most floods use the weakest caller that can make the method do any work. Anyone can open
        // a stream.
        let (reader, writer) = (Caller::User("reader"), Caller::User("writer"));
        let caller = match random.below(10) {
            _ if theme == Theme::Corruption => writer,
            _ if theme == Theme::Listening => reader,
            0..2 => random.pick(&[Caller::Anonymous, Caller::Forger, Caller::Guesser]),
            // The node reads frames before it knows the caller.
            2..7 if has_own_frames => Caller::Guesser,
            2..4 => random.pick(&[reader, writer]),
            4..7 if method.is_client_streaming() => Caller::Anonymous,
            _ if method.mentions(&["read", ".range", "watch", "http get"]) => reader,
            _ => writer,
        };
        let (mut values, messages) = loop {
            let mut values =
                Values::new(&mut random, data, matches!(caller, Caller::User("writer")));
            values.is_corrupt =
                theme == Theme::Corruption || (theme == Theme::Mixed && random.chance(10));
            let messages = encode(method, &mut values);
            if !messages.is_empty() {
                break (values, messages);
            }
        };
        let transport = Transport::draw(method, &mut values, &mut random, has_own_frames);
        // Many handshakes leave little time for the method.
        let is_crowd = has_own_frames || (theme == Theme::Mixed && random.chance(15));
        let choices = if is_crowd { [300, 300, 300, 2_000] } else { [1, 4, 8, 32] };
        let is_listening = theme == Theme::Listening;
        let connections = random.pick(&choices[..if is_listening { 2 } else { 4 }]);
        let streams =
            random.pick(&[1, 16, 100, 100, 200, 200, 1_000]).min(STREAMS_MAX / connections);
        let burst = random.pick(&[1, 16, 500, 500, 500, 5_000, 5_000, 50_000]);
        let (streams, burst) = match &transport {
            _ if is_listening => (1, burst.min(16)),
            // Thousands of uploads at once would only be refused.
            Transport::Http2(_) if theme == Theme::Corruption => (1, 1),
            Transport::Http2(head) => (streams, if head.is_streaming { burst } else { 1 }),
            Transport::Frames(..) => (random.pick(&[1, 1, streams]), 1),
            _ => (1, burst),
        };
        let timeout = Duration::from_millis(random.pick(&[5, 100, 500]));
        let ending = match random.below(10) {
            _ if is_listening => Ending::Holds,
            0..4 if has_own_frames => Ending::Holds,
            0..4 => Ending::Repeats,
            4..6 => Ending::Holds,
            6 => Ending::Unfinished,
            7..9 => Ending::Abandons(timeout),
            _ => Ending::Disconnects(timeout),
        };
        let reading = match random.below(7) {
            0..3 => Reading::Fast,
            3 => Reading::Slow,
            4..6 => Reading::Never,
            _ => Reading::Freezes,
        };
        let nodes = random.pick(&[&(0..1), &(0..1), &(1..2), &(0..3)]).clone();
        let name = format!("{}{method}", if values.is_corrupt { "corrupt " } else { "" });
        let payload = Payload::new(&messages);
        Self {
            name,
            caller,
            transport,
            payload,
            nodes,
            connections,
            streams,
            burst,
            reading,
            ending,
            delay: if is_crowd { HEAD_START } else { Duration::ZERO },
        }
    }

    /// 384 callers, each of which puts a small value and waits for the answer.
    pub(super) fn ordinary() -> Self {
        let put = |number| {
            let (key, value) = (format!("{PREFIX}{number}").into(), vec![b'v'; 256].into());
            protobuf::framed(&PutRequest { key, value, ..Default::default() }.encode_to_vec())
        };
        Self {
            name: "grpc KV.Put".to_owned(),
            caller: Caller::User("writer"),
            transport: Transport::Http2(Head {
                method: "POST",
                target: "/etcdserverpb.KV/Put".to_owned(),
                content_type: GRPC,
                is_streaming: false,
                stays_open: false,
                padding_bytes: 0,
            }),
            payload: Payload::new(&(0..1_000).map(put).collect::<Vec<_>>()),
            nodes: 0..3,
            connections: 12,
            streams: 32,
            burst: 1,
            reading: Reading::Fast,
            ending: Ending::Repeats,
            delay: Duration::ZERO,
        }
    }
}

fn encode(method: &Method, values: &mut Values) -> Vec<Vec<u8>> {
    let (mut messages, mut bytes) = (Vec::new(), 0);
    while messages.len() < MESSAGES_MAX
        && bytes < PAYLOAD_BYTES_MAX
        && values.choices < CHOICES_MAX
        && let Some(message) = method.encode(values)
    {
        bytes += message.len();
        messages.push(message);
    }
    messages
}

const GRPC: &str = "application/grpc";

impl Transport {
    fn draw(
        called: &Method,
        values: &mut Values,
        random: &mut Random,
        has_own_frames: bool,
    ) -> Self {
        let ((method, target), content_type) = match called {
            Method::Frame { is_json, .. } => return Self::WebSocket { is_json: *is_json },
            Method::Ping => return Self::WebSocket { is_json: false },
            Method::Grpc { path, .. } => (("POST", path.clone()), GRPC),
            Method::DeleteAll => (("POST", "/etcdserverpb.KV/DeleteRange".to_owned()), GRPC),
            Method::Cold(_) => (("POST", "/etcdserverpb.KV/Txn".to_owned()), GRPC),
            Method::Gateway { path, .. } => (("POST", path.clone()), "application/json"),
            Method::Http { route } => (routes::line(route, values), "application/octet-stream"),
        };
        let padding_bytes =
            if random.chance(8) { random.pick(&[7_000, 15_000, 60_000]) } else { 0 };
        let is_streaming = called.is_client_streaming();
        let stays_open = is_streaming && content_type == GRPC && values.random("open").chance(60);
        let head = Head { method, target, content_type, is_streaming, stays_open, padding_bytes };
        if has_own_frames {
            Self::Frames(head, Framing::draw(random))
        } else if content_type == GRPC || random.chance(50) {
            Self::Http2(head)
        } else {
            Self::Http1(head)
        }
    }
}

impl fmt::Display for Flood {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, connections, streams, burst, .. } = self;
        let caller = match self.caller {
            Caller::Anonymous => "anonymous",
            Caller::Forger => "forger",
            Caller::Guesser => "guesser",
            Caller::User(name) => name,
        };
        let reading = match self.reading {
            Reading::Fast => "",
            Reading::Slow => " slow",
            Reading::Never => " unread",
            Reading::Freezes => " frozen",
        };
        let ending = match self.ending {
            Ending::Repeats => "repeated",
            Ending::Holds => "held",
            Ending::Unfinished => "unfinished",
            Ending::Abandons(_) => "abandoned",
            Ending::Disconnects(_) => "disconnected",
        };
        let size = size(self.payload.mean_bytes());
        write!(f, "{caller} {name} {connections}x{streams}x{burst}x{size}{reading} {ending}")?;
        if let Transport::Frames(_, framing) = &self.transport {
            write!(f, " [{framing}]")?;
        }
        Ok(())
    }
}
