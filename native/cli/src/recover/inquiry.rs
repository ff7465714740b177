//! Asks every node that can be found for its report, whatever cluster it belongs to.

use crate::error::CliError;
use crate::shared::EXIT_IDENTITY;
use futures_util::future::join_all;
use raft_kv_admin::health::NODES_MAX;
use raft_kv_admin::recovery::{Node, Plan, Situation};
use raft_kv_client::{Client, ClientError, ConnectOptions, Error, Login, Monitor, Secret, welcome};
use raft_kv_net::clock::format_time;
use raft_kv_net::password::{proof_name, random_bytes};
use raft_kv_protocol::recovery::{Report, Step};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause before asking a node again that is still loading its data.
const LOADING_PAUSE: Duration = Duration::from_millis(100);

/// How to reach the nodes.
pub(super) struct Inquiry {
    listed: Vec<String>,
    options: ConnectOptions,
    timeout: Duration,
    /// The file with which the command logs in. It is removed when this is dropped.
    proof: Option<PathBuf>,
}

/// What the nodes have answered.
pub(super) struct Answers {
    pub(super) situation: Situation,
    /// The listed nodes and the members that have given no report, and all that refuse the log-in.
    pub(super) failures: Vec<(String, ClientError)>,
}

impl Inquiry {
    pub(super) async fn new(
        listed: &[String],
        options: ConnectOptions,
        data_dir: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, CliError> {
        let mut inquiry = Self { listed: listed.to_vec(), options, timeout, proof: None };
        let Some(dir) = data_dir else { return Ok(inquiry) };
        if !dir.join("member").is_dir() {
            return Err(CliError::usage(format!(
                "cannot find a node's data in {}; check --data-dir, and run the command as the \
                 node's user",
                dir.display()
            )));
        }
        let secret = Secret::new(random_bytes::<32>());
        let proof = dir.join(proof_name(&secret));
        File::create_new(&proof).map_err(|error| {
            let dir = dir.display();
            CliError::io(format!(
                "cannot write to {dir} ({error}); run the command as the node's user"
            ))
        })?;
        inquiry.proof = Some(proof);
        inquiry.options.login = Some(Login::with_data_directory(secret));
        // Only the directory's own node accepts the proof, and its token then serves at the others.
        join_all(listed.iter().map(|address| inquiry.connect(address))).await;
        Ok(inquiry)
    }

    pub(super) async fn connect(&self, address: &str) -> Result<Monitor, ClientError> {
        match Monitor::open(address, None, &self.options, self.timeout).await {
            // A directory proves nothing to another cluster, but the certificate may.
            Err(ClientError::Api(Error::Auth { .. })) if self.proof.is_some() => {
                Monitor::open(address, None, &self.options.tls.clone().into(), self.timeout).await
            }
            result => result,
        }
    }

    /// A client for the cluster of `node`.
    pub(super) fn client(&self, node: &Node) -> Client {
        Client::new(vec![node.asked_at.clone()], self.timeout).with_options(self.options.clone())
    }

    /// Asks the listed nodes, and then all that any node has named.
    pub(super) async fn ask_all(&self) -> Answers {
        let (mut nodes, mut failures) = (Vec::<Node>::new(), Vec::new());
        let mut asked = BTreeSet::from_iter(self.listed.iter().cloned());
        let mut round = self.listed.clone();
        while !round.is_empty() {
            self.ask_round(&round, self.timeout, &mut nodes, &mut failures).await;
            let members =
                nodes.iter().flat_map(|node| node.report.configuration.client_addresses());
            let contacts = nodes.iter().flat_map(|node| &node.report.contacts);
            let named = members.map(|(_, address)| address).chain(contacts.map(String::as_str));
            let has_answered = |address: &str| nodes.iter().any(|it| it.report.address == address);
            round.clear();
            for address in named.filter(|address| !has_answered(address)) {
                if asked.len() < 2 * NODES_MAX && asked.insert(address.to_owned()) {
                    round.push(address.to_owned());
                }
            }
        }
        // A contact may be a port for peers, or long gone, and a member may have answered
        // elsewhere.
        let is_missing_member = |address: &str| {
            nodes.iter().any(|Node { report, .. }| {
                let mut members = report.configuration.client_addresses();
                members.any(|(id, own)| {
                    own == address
                        && !nodes
                            .iter()
                            .any(|it| (it.report.cluster, it.report.node) == (report.cluster, id))
                })
            })
        };
        failures.retain(|(address, error)| {
            let is_refusal = matches!(error, ClientError::Api(Error::Auth { .. }));
            is_refusal || self.listed.contains(address) || is_missing_member(address)
        });
        Answers { situation: Situation::new(nodes, format_time), failures }
    }

    /// Asks the nodes that `plan` has orders for.
    pub(super) async fn ask_ordered(&self, plan: &Plan) -> Answers {
        let (mut nodes, mut failures) = (Vec::new(), Vec::new());
        let round = Vec::from_iter(plan.orders.iter().rev().map(|(node, _)| node.asked_at.clone()));
        self.ask_round(&round, Duration::ZERO, &mut nodes, &mut failures).await;
        Answers { situation: Situation::new(nodes, format_time), failures }
    }

    async fn ask_round(
        &self,
        addresses: &[String],
        patience: Duration,
        nodes: &mut Vec<Node>,
        failures: &mut Vec<(String, ClientError)>,
    ) {
        let deadline = Instant::now() + patience;
        let results = join_all(addresses.iter().map(|address| self.ask(address, deadline))).await;
        for (asked_at, result) in addresses.iter().cloned().zip(results) {
            match result {
                Ok(report) => {
                    nodes.push(Node {
                        is_listed: self.listed.contains(&asked_at),
                        asked_at,
                        report,
                    });
                }
                Err(error) => failures.push((asked_at, error)),
            }
        }
    }

    async fn ask(&self, address: &str, deadline: Instant) -> Result<Report, ClientError> {
        let denied = |reason: String| ClientError::Api(Error::Denied { reason });
        if !self.options.may_dial_members() && !self.listed.iter().any(|own| own == address) {
            welcome(address, &self.options, self.timeout).await?;
            let reason =
                "without TLS, the log-in goes only to the nodes in --cluster; add this one";
            return Err(denied(reason.to_owned()));
        }
        loop {
            let result = async { self.connect(address).await?.recover(Step::Report).await }.await;
            match result {
                Err(ClientError::Api(Error::Incomplete)) if Instant::now() < deadline => {
                    sleep(LOADING_PAUSE).await;
                }
                result => return result?.map_err(denied),
            }
        }
    }
}

impl Drop for Inquiry {
    fn drop(&mut self) {
        // Nobody else knows the secret, so a file that stays behind proves nothing.
        let _ = self.proof.as_ref().map(fs::remove_file);
    }
}

impl Answers {
    /// Fails if no node has reported. Prefers a rejection to a network error.
    pub(super) fn require_response(&self) -> Result<(), CliError> {
        let errors = self.failures.iter().map(|(_, error)| error);
        match errors.max_by_key(|error| matches!(error, ClientError::Api(_))) {
            Some(error) if self.situation.nodes().is_empty() => Err(error.clone().into()),
            _ => Ok(()),
        }
    }

    /// The error for a way that is closed for this `reason`, as far as the reports tell.
    pub(super) fn refusal(&self, reason: &str) -> CliError {
        let mut message = format!("nothing was changed: {reason}");
        for (address, error) in &self.failures {
            if matches!(error, ClientError::Api(_)) && !reason.contains(address) {
                message += &format!("; {address} gives no report ({})", error.reason());
            }
        }
        message += "; raft-cli recover lists the open ways";
        CliError::Other { code: "refused", message, exit_code: EXIT_IDENTITY }
    }

    /// Fails if a node may run, but has not reported. It could have the newest log.
    pub(super) fn require_all(&self) -> Result<(), String> {
        match self.failures.iter().find(|(_, error)| matches!(error, ClientError::Api(_))) {
            Some((address, error)) => Err(format!(
                "the node at {} may have the newest log, and has not reported ({}); give \
                 credentials that it accepts, or stop it",
                address.escape_debug(),
                error.reason()
            )),
            None => Ok(()),
        }
    }
}
