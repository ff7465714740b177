//! A worker drives one connection and the closed-loop clients that share it.

use super::connection::{LoadConnection, LoadRequest, LoadResponse};
use super::leader::Leader;
use super::{KeyOrder, Load, Operation, Progress, WorkerStats, histogram};
use raft_kv_client::ClientError;
use raft_kv_protocol::bytes::Bytes;
use rand_core::{Rng, SeedableRng};
use rand_pcg::Pcg32;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// A connection that delivers no response for this long is considered lost. Nodes time requests out
/// sooner than this.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay after a failed request or connection attempt, to avoid flooding a leaderless cluster.
const BACKOFF: Duration = Duration::from_millis(10);

pub(super) struct Worker<C> {
    load: Load,
    addresses: Vec<String>,
    /// Index into `addresses` of the connected node.
    current: usize,
    connection: C,
    /// Per client: when its in-flight request was sent.
    sent_at: Vec<Option<Instant>>,
    /// Clients that are backing off after a failure, with the time of their next request.
    backing_off: VecDeque<(Instant, usize)>,
    keys: KeyOrder,
    rng: Pcg32,
    value: Bytes,
    stats: WorkerStats,
}

impl<C: LoadConnection> Worker<C> {
    pub(super) async fn connect(
        load: &Load,
        addresses: &[String],
        index: usize,
        clients: usize,
        keys: KeyOrder,
    ) -> Result<Self, ClientError> {
        let (mut load, current) = (load.clone(), index % addresses.len());
        let seed = getrandom::u64().expect("OS random number generator failed");
        let mut rng = Pcg32::seed_from_u64(seed);
        let mut value = vec![0; load.value_bytes];
        rng.fill_bytes(&mut value);
        Ok(Self {
            connection: C::connect(&target(&mut load, &addresses[current]), &load, clients).await?,
            load,
            addresses: addresses.to_vec(),
            current,
            sent_at: vec![None; clients],
            backing_off: VecDeque::new(),
            keys,
            rng,
            value: value.into(),
            stats: WorkerStats { latency_us: histogram(), failed: BTreeMap::new() },
        })
    }

    /// Sends requests until the keys or the time run out, reconnecting when the connection is lost
    /// or the leader changes. Records latencies only from `start` on.
    pub(super) async fn run(mut self, start: Instant, progress: Arc<Progress>) -> WorkerStats {
        while self.exchange(start, &progress).await.is_err() {
            let lost = self.sent_at.iter_mut().filter_map(Option::take).count();
            if lost > 0 {
                *self.stats.failed.entry("connection_lost").or_default() += lost as u64;
            }
            self.backing_off.clear();
            let lost_at = Instant::now();
            loop {
                self.current = (self.current + 1) % self.addresses.len();
                let address = target(&mut self.load, &self.addresses[self.current]);
                match C::connect(&address, &self.load, self.sent_at.len()).await {
                    Ok(connection) => break self.connection = connection,
                    Err(_) if self.should_give_up(lost_at) => return self.stats,
                    Err(_) => sleep(BACKOFF).await,
                }
            }
        }
        self.stats
    }

    /// Runs the closed loop until all clients have finished. Fails if the connection is lost.
    async fn exchange(&mut self, start: Instant, progress: &Progress) -> Result<(), String> {
        for client in 0..self.sent_at.len() {
            self.send_next(client, Instant::now()).await?;
        }
        let mut responses = Vec::new();
        loop {
            let next_retry = self.backing_off.front().map(|(at, _)| *at);
            if next_retry.is_none() && self.sent_at.iter().all(Option::is_none) {
                return Ok(());
            }
            tokio::select! {
                biased;
                Some(()) = leader_change(&mut self.load.leader) => {
                    return Err("the leader has changed".to_owned());
                }
                received = timeout(RESPONSE_TIMEOUT, self.connection.receive(&mut responses)) => {
                    received.map_err(|_| "timed out".to_owned())??;
                    let now = Instant::now();
                    let successes = responses.iter().filter(|it| it.result.is_ok()).count();
                    if successes > 0 {
                        progress.completed.fetch_add(successes as u64, Ordering::Relaxed);
                        progress.end_gap(now);
                    }
                    for response in responses.drain(..) {
                        self.handle_response(response, now, start).await?;
                    }
                }
                () = sleep_until(next_retry.unwrap_or(start)), if next_retry.is_some() => {
                    let now = Instant::now();
                    while let Some((_, client)) =
                        self.backing_off.pop_front_if(|(at, _)| *at <= now)
                    {
                        self.send_next(client, now).await?;
                    }
                }
            }
        }
    }

    /// Records a response. The client then sends its next request, or backs off after a failure.
    async fn handle_response(
        &mut self,
        response: LoadResponse,
        now: Instant,
        start: Instant,
    ) -> Result<(), String> {
        let LoadResponse { client, result } = response;
        let Some(sent_at) = self.sent_at.get_mut(client).and_then(Option::take) else {
            return Ok(());
        };
        match result {
            Ok(()) => {
                if now >= start {
                    self.stats.latency_us.saturating_record((now - sent_at).as_micros() as u64);
                }
                self.send_next(client, now).await
            }
            Err(code) => {
                *self.stats.failed.entry(code).or_default() += 1;
                self.backing_off.push_back((now + BACKOFF, client));
                Ok(())
            }
        }
    }

    /// Sends the client's next request, unless the run is over.
    async fn send_next(&mut self, client: usize, now: Instant) -> Result<(), String> {
        let number = match &self.keys {
            KeyOrder::Random { until } if now >= *until => return Ok(()),
            KeyOrder::Random { .. } => self.rng.next_u64() % self.load.keys,
            KeyOrder::Sequential { next } => match next.fetch_add(1, Ordering::Relaxed) {
                number if number < self.load.keys => number,
                _ => return Ok(()),
            },
        };
        let key = key(number);
        let is_put = match self.load.operation {
            Operation::Put => true,
            Operation::Get | Operation::LocalGet => false,
            Operation::Mixed => self.rng.next_u32().is_multiple_of(2),
        };
        let request = match self.load.operation {
            _ if is_put => LoadRequest::Put { key, value: self.value.clone() },
            Operation::LocalGet => LoadRequest::LocalGet(key),
            _ => LoadRequest::Get(key),
        };
        self.sent_at[client] = Some(now);
        self.connection.send(client, request).await
    }

    /// Whether to stop trying to replace a connection that was lost at `lost_at`.
    fn should_give_up(&self, lost_at: Instant) -> bool {
        match &self.keys {
            KeyOrder::Random { until } => Instant::now() >= *until,
            KeyOrder::Sequential { next } => {
                next.load(Ordering::Relaxed) >= self.load.keys
                    || lost_at.elapsed() > RESPONSE_TIMEOUT
            }
        }
    }
}

/// The address to connect to: the current leader's if the load follows it, or else `address`.
fn target(load: &mut Load, address: &str) -> String {
    match &mut load.leader {
        Some(leader) => leader.borrow_and_update().address.clone(),
        None => address.to_owned(),
    }
}

/// Waits for a new leader. Returns `None` if the load does not follow the leader.
async fn leader_change(leader: &mut Option<watch::Receiver<Leader>>) -> Option<()> {
    leader.as_mut()?.changed().await.ok()
}
/// Equivalent to `format!("bench/{number:010}")` but cheaper, since the load generator may share
/// CPUs with the cluster.
pub(crate) fn key(mut number: u64) -> Bytes {
    const PREFIX: &[u8] = b"bench/";
    let digits = 10.max(number.max(1).ilog10() as usize + 1);
    Bytes::filled(PREFIX.len() + digits, |key| {
        key[..PREFIX.len()].copy_from_slice(PREFIX);
        for digit in key[PREFIX.len()..].iter_mut().rev() {
            (*digit, number) = (b'0' + (number % 10) as u8, number / 10);
        }
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn key_is_zero_padded_to_ten_digits() {
        for number in [0, 42, 9_999_999_999, 10_000_000_000, u64::MAX] {
            assert_eq!(super::key(number), format!("bench/{number:010}").into());
        }
    }
}
