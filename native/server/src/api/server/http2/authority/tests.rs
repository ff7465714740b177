use super::*;
use futures_util::FutureExt as _;
use hyper::HeaderMap;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;

const DATA: u8 = 0;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;

const INVALID: [&[u8]; 9] = [
    b"10.0.0.1:2379,10.0.0.2:2379",
    b"10.0.0.1:2379%2C10.0.0.2:2379",
    b"[::1]:2379,[::2]:2379",
    b"#initially=[http://a:2379;http://b:2379]",
    b"http://a:2379",
    b"/run/etcd.sock",
    b"run%2Fetcd.sock",
    b"not utf-8: \xff",
    b"",
];

fn below(random: &mut Pcg32, limit: usize) -> usize {
    random.next_u32() as usize % limit
}

/// Filters `input` in chunks of random sizes, and checks the bound on memory.
fn filter(mut input: &[u8], random: &mut Pcg32) -> Result<Vec<u8>, Violation> {
    let (mut repair, mut output) = (Repair::new(), Vec::new());
    let mut space = vec![0; [1, 20, 20_000][below(random, 3)]];
    while !repair.is_finished() {
        let size = 1 + below(random, space.len());
        let mut buffer = ReadBuf::new(&mut space[..size]);
        repair.read(&mut buffer)?;
        output.extend_from_slice(buffer.filled());
        assert!(repair.output.len() <= BLOCK_BYTES_MAX + 5 * HEAD_BYTES);
        if buffer.filled().is_empty() {
            assert!(repair.input.len() < BLOCK_BYTES_MAX + HEAD_BYTES);
            if input.is_empty() {
                break;
            }
            repair.push(input.split_off(..size.min(input.len())).unwrap());
        }
    }
    Ok([&output, input].concat())
}

/// A client that uses every freedom of the framing.
struct Client {
    random: Pcg32,
    encoder: HpackEncoder,
    sent: Vec<u8>,
    calls: Vec<Call>,
}

#[derive(Debug, PartialEq)]
struct Call {
    headers: HeaderMap,
    body: Vec<u8>,
    trailers: HeaderMap,
}

impl Client {
    fn with_calls(seed: u64, authority: &[u8], count: u32) -> Self {
        let sent = [PREFACE, &frame::encode(SETTINGS, 0, 0, &[])].concat();
        let (random, encoder) = (Pcg32::seed_from_u64(seed), HpackEncoder::new());
        let mut client = Self { random, encoder, sent, calls: Vec::new() };
        for stream in (1..2 * count).step_by(2) {
            let pseudo = vec![
                HeaderField::new(b":method", b"POST"),
                HeaderField::new(b":scheme", b"http"),
                HeaderField::new(b":authority", authority),
                HeaderField::new(b":path", b"/call"),
            ];
            let headers = client.send_block(stream, 0, pseudo);
            // The body looks like HEADERS frames to a filter that has lost its place.
            let body = vec![HEADERS; 1 + below(&mut client.random, 100)];
            client.sent.extend(frame::encode(DATA, 0, stream, &body));
            let trailers = client.send_block(stream, END_STREAM, Vec::new());
            client.calls.push(Call { headers, body, trailers });
        }
        client
    }

    /// Sends `fields` and some random ones, and returns the latter.
    fn send_block(&mut self, stream: u32, flags: u8, mut fields: Vec<HeaderField>) -> HeaderMap {
        let mut pick = |limit| below(&mut self.random, limit);
        let mut headers = HeaderMap::new();
        for name in ["a", "b", "token"].into_iter().take(pick(4)) {
            let is_huge = name == "token" && pick(8) == 0;
            let value = "e".repeat(if is_huge { 18_000 } else { [0, 3, 30, 1_500][pick(4)] });
            let field = HeaderField::new(name.as_bytes(), value.as_bytes());
            fields.push(HeaderField { sensitive: pick(4) == 0, ..field });
            headers.insert(name, value.parse().unwrap());
        }
        let mut block = Vec::new();
        if pick(5) == 0 {
            // Two size updates: one empties the table, and the new encoder sends the other.
            block.push(0x20);
            self.encoder = HpackEncoder::with_max_table_size([0, 100, 4_096][pick(3)]);
        }
        self.encoder.set_huffman(pick(2) == 0);
        block.extend(self.encoder.encode(&fields));

        let (mut rest, mut kind, mut flags) = (&block[..], HEADERS, flags);
        while kind == HEADERS || !rest.is_empty() {
            let length = pick(2 * block.len() + 1).min(rest.len()).min(16_000);
            let mut payload = rest.split_off(..length).unwrap().to_vec();
            if kind == HEADERS && pick(2) == 0 {
                flags |= PRIORITY;
                payload.splice(..0, [0, 0, 0, 0, 15]);
            }
            if kind == HEADERS && pick(2) == 0 {
                flags |= PADDED;
                payload.insert(0, pick(256) as u8);
                payload.extend(vec![0; payload[0].into()]);
            }
            flags |= if rest.is_empty() { END_HEADERS } else { 0 };
            self.sent.extend(frame::encode(kind, flags, stream, &payload));
            (kind, flags) = (CONTINUATION, 0);
        }
        headers
    }
}

/// The calls that h2 accepts from these bytes. None of them may have an authority.
fn accepted_by_h2(bytes: &[u8]) -> Vec<Call> {
    use tokio::io::AsyncWriteExt as _;
    let serving = async {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        client.write_all(bytes).await.unwrap();
        let mut connection = h2::server::handshake(server).await.unwrap();
        let mut calls = Vec::new();
        while let Some(accepted) = connection.accept().now_or_never() {
            let (head, mut stream) = accepted.unwrap().unwrap().0.into_parts();
            assert_eq!(head.uri, "/call");
            let body = stream.data().await.unwrap().unwrap().to_vec();
            let trailers = stream.trailers().await.unwrap().unwrap();
            calls.push(Call { headers: head.headers, body, trailers });
        }
        calls
    };
    serving.now_or_never().expect("all input has arrived")
}

#[test]
fn h2_accepts_repaired_calls_with_all_else_unchanged() {
    for (seed, authority) in (0..180).zip(INVALID.iter().cycle()) {
        let mut client = Client::with_calls(seed, authority, 6);
        let repaired = filter(&client.sent, &mut client.random).unwrap();
        assert!(accepted_by_h2(&repaired) == client.calls, "seed {seed}");
    }
}

#[test]
fn connection_with_a_valid_authority_is_unchanged_and_no_longer_inspected() {
    for seed in 0..50 {
        let mut client = Client::with_calls(seed, b"etcd.default.svc:2379", 2);
        client.sent.extend(frame::encode(HEADERS, 0, 5, b"an unfinished block"));
        assert!(filter(&client.sent, &mut client.random) == Ok(client.sent), "seed {seed}");
    }
}

#[test]
fn hostile_block_is_left_to_h2_if_first_and_ends_a_repaired_connection() {
    let whole = |flags, payload: &[u8]| frame::encode(HEADERS, END_HEADERS | flags, 3, payload);
    let after_start = |frames: Vec<u8>| [frame::encode(HEADERS, 0, 3, &[]), frames].concat();
    let bomb = vec![HeaderField::new(b"a", &[b'x'; 4_000]); 1_000];
    for (frames, reason) in [
        (whole(0, &HpackEncoder::with_max_table_size(4_096).encode(&bomb)), "too large"),
        (whole(0, &[0x20; PAYLOAD_BYTES_MAX + 1]), "too large"),
        (after_start(frame::encode(CONTINUATION, 0, 3, &[]).repeat(10_000)), "too large"),
        (whole(0, &HpackEncoder::with_max_table_size(4_097).encode(&[])), "HPACK"),
        (whole(0, &[0x3f]), "HPACK"),
        (whole(0, &[0xff; 20]), "HPACK"),
        (whole(PADDED, &[2, 0]), "too short"),
        (whole(PRIORITY, &[0; 4]), "too short"),
        (after_start(frame::encode(CONTINUATION, END_HEADERS, 5, &[])), "out of place"),
        (after_start(frame::encode(DATA, 0, 3, &[])), "out of place"),
        (frame::encode(PUSH_PROMISE, END_HEADERS, 1, &[0, 0, 0, 2]), "out of place"),
    ] {
        let Client { sent, mut random, .. } = Client::with_calls(0, INVALID[0], 1);
        let first = [PREFACE, &frames].concat();
        assert!(filter(&first, &mut random) == Ok(first), "{reason}");
        let violation = filter(&[sent, frames].concat(), &mut random).unwrap_err();
        assert!(violation.contains(reason), "{violation}, expected {reason}");
    }
}

#[test]
fn arbitrary_input_has_the_same_result_in_any_chunks() {
    for seed in 0..1_000 {
        let Client { mut sent, mut random, .. } = Client::with_calls(seed, INVALID[0], 1);
        let noise: Vec<_> = (0..below(&mut random, 40)).map(|_| random.next_u32() as u8).collect();
        sent.extend(frame::encode(HEADERS, random.next_u32() as u8, 3, &noise));
        for _ in 0..below(&mut random, 8) {
            let position = below(&mut random, sent.len());
            sent[position] = random.next_u32() as u8;
        }
        assert!(filter(&sent, &mut random) == filter(&sent, &mut random), "seed {seed}");
    }
}
