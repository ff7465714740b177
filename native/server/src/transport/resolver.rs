//! Looks up the members' addresses, and remembers them for when the name server fails.
//!
//! A stale answer is safe, because the certificate is still checked against the name, and the
//! handshake checks the cluster and the node. RFC 8767 makes the same case for name servers.

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use raft_kv_consensus::Configuration;
use raft_kv_protocol::id::NodeId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::{Instant, timeout_at};

/// How long a lookup may take before the last answer is used. It goes on, for a later dial.
const LOOKUP_WAIT_MAX: Duration = Duration::from_millis(100);

type Lookup = Shared<BoxFuture<'static, Result<(), String>>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Resolver(Arc<Mutex<BTreeMap<NodeId, Name>>>);

#[derive(Debug, Default)]
struct Name {
    /// The `host:port`.
    address: String,
    /// The result of the last successful lookup.
    targets: Vec<SocketAddr>,
    /// The lookup in progress and its start. Each blocks a thread, so there is at most one.
    lookup: Option<(Lookup, Instant)>,
    dials: usize,
}

impl Resolver {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Name>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the names to look up, and forgets all others.
    pub(crate) fn set_members(&self, Configuration { members, .. }: &Configuration) {
        let mut names = self.lock();
        names.retain(|id, name| members.get(id).is_some_and(|it| it.address == name.address));
        for (id, member) in members {
            let address = member.address.clone();
            names.entry(*id).or_insert_with(|| Name { address, ..Name::default() });
        }
    }

    pub(super) fn address_of(&self, node: NodeId) -> Option<String> {
        self.lock().get(&node).map(|name| name.address.clone())
    }

    /// Starts a lookup of a member's name, unless one is in progress. Returns it and its start.
    pub(super) fn refresh(&self, node: NodeId) -> Option<(Lookup, Instant)> {
        let mut names = self.lock();
        let Name { address, lookup, .. } = names.get_mut(&node)?;
        let start = || {
            let lookup = self.clone().look_up(node, address.clone()).boxed().shared();
            tokio::spawn(lookup.clone());
            (lookup, Instant::now())
        };
        Some(lookup.get_or_insert_with(start).clone())
    }

    async fn look_up(self, node: NodeId, address: String) -> Result<(), String> {
        // The task panics if no thread can be started for the lookup.
        let found = tokio::spawn(lookup_host(address.clone())).await;
        let mut names = self.lock();
        if let Some(name) = names.get_mut(&node).filter(|name| name.address == address) {
            name.lookup = None;
            name.targets =
                found.unwrap_or_else(|it| Err(it.into())).map_err(|it| it.to_string())?.collect();
        }
        Ok(())
    }

    /// The socket addresses at which to dial a member. Each call starts with another one, since
    /// some of them may lead to another program.
    ///
    /// # Errors
    /// The reason, if no lookup of its name has ever succeeded.
    pub(super) async fn resolve(&self, node: NodeId) -> Result<Vec<SocketAddr>, String> {
        let has_fallback = self.lock().get(&node).is_some_and(|name| !name.targets.is_empty());
        match self.refresh(node) {
            Some((lookup, since)) if has_fallback => {
                drop(timeout_at(since + LOOKUP_WAIT_MAX, lookup).await);
            }
            Some((lookup, _)) => lookup.await?,
            None => {}
        }
        let mut names = self.lock();
        let name = names.get_mut(&node).filter(|name| !name.targets.is_empty());
        let name = name.ok_or("the host name has no addresses")?;
        let mut targets = name.targets.clone();
        targets.rotate_left(name.dials % name.targets.len());
        name.dials += 1;
        Ok(targets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn last_answer_is_used_if_the_lookup_fails_or_hangs() {
        let targets = vec!["192.0.2.1:1".parse().unwrap()];
        let failure = || ready(Err("no such host".to_owned())).boxed();
        for (lookup, known, expected) in [
            (failure(), Vec::new(), Err("no such host".to_owned())),
            (failure(), targets.clone(), Ok(targets.clone())),
            (pending().boxed(), targets.clone(), Ok(targets)),
        ] {
            let (resolver, lookup) = (Resolver::default(), Some((lookup.shared(), Instant::now())));
            resolver.lock().insert(NodeId(2), Name { targets: known, lookup, ..Name::default() });
            assert_eq!(resolver.resolve(NodeId(2)).await, expected);
        }
    }
}
