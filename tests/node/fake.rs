//! A scripted fake node, for behaviour that real nodes show rarely or never.

use raft_kv_protocol::api::{OpResult, Receipt, TxnResult};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, Incarnation, Index, NodeId, Revision, Term};
use raft_kv_protocol::request::{Reply, Request, Response};
use raft_kv_protocol::wire::{Frame, Hello, VERSION, Welcome};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use tokio_tungstenite::tungstenite::{self, Message, WebSocket};

/// The cluster that fake nodes belong to.
pub(crate) const CLUSTER: ClusterId = ClusterId(7);

/// The commit index in a fake node's `Welcome`.
pub(crate) const COMMIT_INDEX: Index = Index(41);

/// How a fake node handles a request.
#[derive(Clone)]
pub(crate) enum Action {
    Respond(Response),
    /// Responds, then closes the connection.
    RespondAndClose(Response),
    /// Closes the connection without responding.
    Close,
    /// Keeps the connection open and never responds.
    Ignore,
}

/// A fake node, with channels of the handshakes and requests that it received.
pub(crate) struct FakeNode {
    pub(crate) address: String,
    pub(crate) hellos: Receiver<Hello>,
    pub(crate) requests: Receiver<Request>,
}

/// Responds that a write succeeded at `revision`.
pub(crate) fn written(revision: u64) -> Action {
    Action::Respond(Ok(put_reply(revision)))
}

pub(crate) fn put_reply(revision: u64) -> Reply {
    Reply::Txn(TxnResult {
        revision: Revision(revision),
        succeeded: true,
        results: vec![OpResult::Put { revision: Revision(revision), previous: None }],
        receipt: Some(Receipt {
            index: Index(revision),
            replicas: None,
            replaced: 0,
            conflict: None,
        }),
    })
}

/// Responds with `error`.
pub(crate) fn reject(error: Error) -> Action {
    Action::Respond(Err(error))
}

impl FakeNode {
    /// Starts a node that accepts every client and handles requests as `script` specifies. The last
    /// action repeats forever.
    pub(crate) fn start(node: u64, script: Vec<Action>) -> Self {
        let welcome = Frame::Welcome(Welcome {
            version: VERSION,
            cluster: CLUSTER,
            node: NodeId(node),
            incarnation: Incarnation(1),
            term: Term(1),
            leader: None,
            commit_index: COMMIT_INDEX,
        });
        Self::serve(welcome, script)
    }

    /// Starts a node that rejects every handshake with `error`.
    pub(crate) fn rejecting(error: Error) -> Self {
        Self::serve(Frame::Goodbye(error), vec![Action::Close])
    }

    fn serve(handshake_response: Frame, script: Vec<Action>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("no free port");
        let address = listener.local_addr().unwrap().to_string();
        let (hello_sender, hellos) = channel();
        let (request_sender, requests) = channel();
        std::thread::spawn(move || {
            let (last, mut first) = (script.last().cloned(), script.into_iter());
            let mut next = move || first.next().or_else(|| last.clone()).unwrap_or(Action::Close);
            for stream in listener.incoming().map_while(Result::ok) {
                // Clients may disconnect at any time.
                let _ = serve_connection(
                    stream,
                    &handshake_response,
                    &mut next,
                    &hello_sender,
                    &request_sender,
                );
            }
        });
        Self { address, hellos, requests }
    }
}

fn serve_connection(
    stream: TcpStream,
    handshake_response: &Frame,
    next: &mut impl FnMut() -> Action,
    hellos: &Sender<Hello>,
    requests: &Sender<Request>,
) -> Result<(), Box<dyn std::error::Error>> {
    let mut socket = tungstenite::accept(stream)?;
    let Frame::Hello(hello) = receive(&mut socket)? else { return Ok(()) };
    // The test may have dropped the receiver.
    let _ = hellos.send(hello);
    let mut bytes = handshake_response.encode();
    // A node of another version also encodes its goodbye with that version.
    if let Frame::Goodbye(Error::VersionMismatch { have, .. }) = handshake_response {
        bytes[0] = *have;
    }
    socket.send(Message::Binary(bytes.into()))?;
    loop {
        let (id, request) = match receive(&mut socket)? {
            Frame::Request { id, request } => (id, request),
            Frame::Watch(_) => continue,
            _ => return Ok(()),
        };
        let _ = requests.send(request);
        let action = next();
        match &action {
            Action::Respond(response) | Action::RespondAndClose(response) => {
                let response = response.clone();
                socket.send(Message::Binary(Frame::Response { id, response }.encode().into()))?;
            }
            Action::Close => return Ok(()),
            Action::Ignore => {}
        }
        if matches!(action, Action::RespondAndClose(_)) {
            return Ok(());
        }
    }
}

fn receive(socket: &mut WebSocket<TcpStream>) -> Result<Frame, Box<dyn std::error::Error>> {
    Ok(Frame::decode(&socket.read()?.into_data())?)
}
