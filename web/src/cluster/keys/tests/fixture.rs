//! Runs the model and its view against a real store.

use crate::cluster::keys::client::TICKS_PER_SECOND;
use crate::cluster::keys::location::Location;
use crate::cluster::keys::model::{Action, Model};
use crate::cluster::keys::view;
use crate::cluster::model::format::Clock;
use crate::render::vnode::VNode;
use crate::simulation::recipe::Recipe;
use crate::simulation::run::Run;
use raft_kv_protocol::api::{
    Caller, Command, Delete, KeyChange, KeyRange, Op, Outcome, Put, Read, TxnResult, WatchEvent,
    WatchId, WatchRequest, WatchResponse, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Incarnation, Index, LeaseId};
use raft_kv_protocol::request::{Consistency, Reply, Request, Response, Status};
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use raft_kv_protocol::wire::Frame;
use raft_kv_store::{Store, WorkBudget};
use std::sync::Arc;

pub(super) struct Fixture {
    pub model: Model,
    pub store: Store,
    pub caller: Caller,
    pub cluster: Incarnation,
    pub has_quorum: bool,
    pub operations_max: u64,
    /// The time of the last write. Each write takes a second.
    pub time: UnixTime,
    pub watches: Vec<(WatchId, KeyRange)>,
    /// The store's work for all range reads. A range costs 1 for each key that it visits.
    pub work: usize,
}

impl Fixture {
    /// A connected key browser. Each key has the value `old`.
    pub(super) fn new(keys: &[impl AsRef<[u8]>]) -> Self {
        let mut fixture = Self {
            model: Model::new(0, Clock::Elapsed),
            store: Store::default(),
            caller: Caller::Anonymous,
            cluster: Incarnation(1),
            has_quorum: true,
            operations_max: 128,
            time: UnixTime(0),
            watches: Vec::new(),
            work: 0,
        };
        keys.iter().for_each(|key| fixture.put(key, "old"));
        fixture.reconnect();
        fixture
    }

    pub(super) fn reconnect(&mut self) {
        self.watches.clear();
        self.model.on_closed();
        self.model.on_opened(Index(0));
        self.settle();
    }

    /// Applies another client's write, without notifying any watch.
    pub(super) fn apply(&mut self, write: Write) {
        self.apply_command(Command::of(Caller::Node, None, write)).unwrap();
    }

    fn apply_command(&mut self, command: Command) -> Result<Outcome, Error> {
        self.time.0 += 1_000_000;
        self.store.apply(Index(1), ClusterTime(0), &Command { time: self.time, ..command }).1
    }

    /// Applies another client's put, and notifies the watches.
    pub(super) fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let [key, value] = [key.as_ref(), value.as_ref()].map(Bytes::copy_from_slice);
        self.apply(Write::Txn(Op::Put(Put::new(key.clone(), value)).into()));
        let change = Arc::new(KeyChange { item: self.store.get(&key).unwrap(), previous: None });
        for (id, _) in self.watches.clone().into_iter().filter(|(_, keys)| keys.contains(&key)) {
            self.notify(WatchEvent::Changes { id, changes: vec![change.clone()], partial: false });
        }
        self.settle();
    }

    /// Deletes a prefix as another client, and makes the browser reload.
    pub(super) fn delete(&mut self, prefix: &str) {
        let keys = KeyRange::Prefix(prefix.into());
        self.apply(Write::Txn(Op::Delete(Delete { keys, previous: false }).into()));
        self.reconnect();
    }

    pub(super) fn put_leased(&mut self, key: &str, value: &str, lease: u64) {
        let lease = Some(LeaseId(lease));
        self.apply(Write::Grant { id: lease, ttl: 60 });
        self.apply(Write::Txn(Op::Put(Put { lease, ..Put::new(key.into(), value.into()) }).into()));
    }

    pub(super) fn value(&self, key: &str) -> Option<Bytes> {
        self.store.get(key.as_bytes())?.value
    }

    fn notify(&mut self, event: WatchEvent) {
        let revision = self.store.revision();
        self.model.on_frame(Frame::Watched(WatchResponse { revision, event }));
    }

    pub(super) fn execute(&mut self, request: Request) -> Response {
        request.validate(&Limits::default())?;
        match request {
            Request::Read { consistency: Consistency::Linearizable, .. } if !self.has_quorum => {
                Err(Error::NoQuorum)
            }
            Request::Read { read, .. } => WorkBudget::unlimited(|budget| {
                let found = self.store.read_as(
                    &self.caller,
                    Default::default(),
                    &read,
                    &Limits::default(),
                    budget,
                );
                self.work += if matches!(read, Read::Range(_)) { budget.spent() } else { 0 };
                found
            }),
            Request::Write { session, write, .. } => {
                let outcome =
                    self.apply_command(Command::of(self.caller.clone(), session, write))?;
                let Outcome::Txn(outcome) = outcome else { panic!("unexpected {outcome:?}") };
                let (revision, succeeded) = (outcome.revision, outcome.path == 1);
                Ok(Reply::Txn(TxnResult {
                    revision,
                    succeeded,
                    results: Vec::new(),
                    receipt: None,
                }))
            }
            Request::Status => Ok(Reply::Status(Box::new(self.status()))),
            _ => panic!("unexpected {request:?}"),
        }
    }

    /// The status of a simulated node, with the fields that the key browser reads replaced.
    fn status(&self) -> Status {
        let run = Run::new(Recipe::from_link("v1.seed=1.nodes=1").unwrap());
        let mut status = run.sim().nodes().find_map(|node| node.replica()).unwrap().status();
        status.configuration.cluster_incarnation = self.cluster;
        status.store.revision = self.store.revision();
        status.store.oldest_revision = self.store.oldest().0;
        status.txn_limits.operations_max = self.operations_max;
        status
    }

    pub(super) fn serve(&mut self, frame: Frame) {
        match frame {
            Frame::Request { id, request } => {
                let response = self.execute(request);
                self.model.on_frame(Frame::Response { id, response });
            }
            Frame::Watch(WatchRequest::Create { id, watch }) => {
                if let Err(reason) = self.store.auth().require_read(&self.caller, &watch.keys) {
                    return self.notify(WatchEvent::Rejected { id, error: reason.into() });
                }
                self.watches.push((id, watch.keys));
                self.notify(WatchEvent::Created { id });
            }
            Frame::Watch(WatchRequest::Cancel { id }) => self.watches.retain(|it| it.0 != id),
            _ => panic!("unexpected {frame:?}"),
        }
    }

    /// Serves the model until it has nothing more to send.
    fn settle(&mut self) {
        while let Some(frames) = Some(self.model.poll()).filter(|frames| !frames.is_empty()) {
            frames.into_iter().for_each(|frame| self.serve(frame));
        }
    }

    /// Lets time pass. Returns whether the model has given up on the node.
    pub(super) fn advance(&mut self, seconds: u32) -> bool {
        (0..seconds * TICKS_PER_SECOND).any(|_| {
            let should_fail_over = self.model.tick();
            self.settle();
            should_fail_over
        })
    }

    pub(super) fn perform(&mut self, action: Action) {
        self.model.perform(action);
        self.settle();
    }

    /// Follows a link, given as what follows `#cluster/keys`.
    pub(super) fn open(&mut self, link: &str) {
        self.model.open(Location::parse(link).unwrap());
        self.settle();
    }

    /// Submits the form of a preview.
    pub(super) fn confirm(&mut self) {
        self.model.bulk.as_mut().unwrap().confirm(&self.model.client);
        self.settle();
    }

    pub(super) fn html(&self) -> String {
        view::render(&self.model).regions.iter().flatten().map(VNode::print).collect()
    }

    #[track_caller]
    pub(super) fn assert_shows(&self, text: &str) {
        assert!(self.html().contains(text), "{text:?} is not in {}", self.html());
    }

    /// Clicks the first enabled button with this label.
    #[track_caller]
    pub(super) fn click(&mut self, label: &str) {
        let (html, content) = (self.html(), format!(">{label}<"));
        let mut buttons = html.split("data-action=\"keys:").skip(1);
        let button = buttons.find(|rest| rest.split("/button>").next().unwrap().contains(&content));
        let Some(button) = button else { panic!("no button {label:?} in {html}") };
        let index: usize = button.split('"').next().unwrap().parse().unwrap();
        self.perform(view::render(&self.model).actions.swap_remove(index));
    }

    /// Types text into the editor's form.
    pub(super) fn fill(&mut self, key: &str, value: &str) {
        let draft = &mut self.model.editor.as_mut().unwrap().draft;
        (draft.key, draft.value, draft.is_hex) = (key.to_owned(), value.to_owned(), false);
    }

    /// Submits the editor's form, without serving the write yet.
    pub(super) fn start_submit(&mut self, key: &str, value: &str) {
        self.fill(key, value);
        self.model.editor.as_mut().unwrap().submit(&self.model.client);
    }

    pub(super) fn submit(&mut self, key: &str, value: &str) {
        self.start_submit(key, value);
        self.settle();
    }
}
