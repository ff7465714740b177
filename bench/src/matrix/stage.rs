//! Plays the features of a scene on one cluster.

use super::Result;
use super::call::{Action, Call, Step};
use super::data::one;
use super::feature::{Context, Feature, Interface, Scene};
use super::link::{Link, Target};
use super::meter::{self, Cost, Meter};
use super::rpc::Rpc;
use crate::calls;
use crate::cluster::{MeasuredCluster, Programs, System};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raft_kv_etcd_api::etcdserverpb::RangeRequest;
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The CLI gets only the first steps of a feature, because each one starts a process.
const CLI_STEPS_MAX: usize = 4;

/// The number of untimed steps in flight.
const PREPARE_WIDTH: usize = 64;

/// Timeout for a setup or a measurement, which take a few seconds at most.
const TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A cluster with the data of a scene.
pub(super) struct Stage {
    programs: Programs,
    cluster: MeasuredCluster,
    context: Context,
    leader: usize,
    is_serving: bool,
    /// The user for untimed steps, once authentication is on.
    administrator: Option<&'static str>,
    tokens: BTreeMap<&'static str, String>,
    idle_load: f64,
}

impl Stage {
    pub(super) async fn start(
        system: System,
        programs: &Programs,
        dir: &Path,
        scene: &Scene,
        size: usize,
    ) -> Result<Self> {
        let cluster = MeasuredCluster::start(system, programs, dir, scene.layout).await?;
        let context = Context {
            size,
            dir: cluster.dir().display().to_string(),
            members: cluster.addresses().join(","),
            first_peer: cluster.peer_url(0),
            spare_peer: cluster.peer_url(cluster.size()),
            ..Context::default()
        };
        let mut stage = Self {
            programs: programs.clone(),
            cluster,
            context,
            leader: 0,
            is_serving: true,
            administrator: None,
            tokens: BTreeMap::new(),
            idle_load: 0.0,
        };
        let setup = async {
            stage.look().await?;
            stage.run_untimed((scene.setup)(&stage.context)).await
        };
        in_time(setup).await?;
        stage.idle_load = meter::idle_load(&stage.cluster).await?;
        Ok(stage)
    }

    /// Runs a feature through an interface. Fails if any answer is not the expected one.
    pub(super) async fn measure(
        &mut self,
        feature: &Feature,
        interface: Interface,
    ) -> Result<Cost> {
        in_time(self.play(feature, interface)).await
    }

    async fn play(&mut self, feature: &Feature, interface: Interface) -> Result<Cost> {
        self.context.serial += 1;
        self.look().await?;
        self.run_untimed((feature.prepare)(&self.context)).await?;
        let (mut warm_up, mut steps) =
            ((feature.warm_up)(&self.context), (feature.steps)(&self.context));
        if interface == Interface::Cli {
            // A process keeps nothing for the next one.
            warm_up.clear();
            steps.truncate(CLI_STEPS_MAX);
        }
        let node = if feature.is_at_follower { self.follower() } else { self.leader };
        let user = feature.user.or(self.administrator);
        let mut links = Vec::new();
        for _ in 0..(feature.links)(self.context.size) {
            let link = Link::open(interface, self.target(node, user).await?).await?;
            if self.is_serving {
                link.connect().await?;
            }
            links.push(link);
        }
        let mut bystanders = Vec::new();
        if let Some((user, steps)) = feature.bystander {
            bystanders
                .push(Link::open(Interface::Grpc, self.target(node, Some(user)).await?).await?);
            self.run(&bystanders, &steps(&self.context), 1, Duration::ZERO).await?;
        }
        let width = (feature.width)(self.context.size);
        self.run(&links, &warm_up, width, Duration::ZERO).await?;
        meter::settle(&self.cluster, has_writes(&warm_up)).await?;

        let meter = Meter::start(&self.cluster)?;
        if feature.reconnects {
            let mut calls = Vec::new();
            for step in &steps {
                let target = self.target(node, user).await?;
                calls.push(async move { Link::open(interface, target).await?.run(step).await });
            }
            stream::iter(calls).buffer_unordered(width).try_collect::<()>().await?;
        } else {
            self.run(&links, &steps, width, feature.spread).await?;
        }
        let wall = meter.elapsed();
        meter::settle(&self.cluster, has_writes(&steps)).await?;
        let cpu = meter.cpu(&self.cluster, self.idle_load)?;

        drop((links, bystanders));
        self.run_untimed((feature.verify)(&self.context)).await?;
        Ok(Cost { cpu, wall, units: steps.iter().map(Step::units).sum() })
    }

    /// Runs steps with `width` of them in flight. Those that start or stop nodes run alone.
    async fn run(
        &mut self,
        links: &[Link],
        steps: &[Step],
        width: usize,
        spread: Duration,
    ) -> Result {
        let is_call = |step: &Step| !matches!(step.call, Call::Nodes(_));
        for steps in steps.chunk_by(|a, b| is_call(a) && is_call(b)) {
            if let Call::Nodes(action) = steps[0].call {
                steps[0].check(self.act(action).await?)?;
                continue;
            }
            let (start, interval) = (Instant::now(), spread / steps.len() as u32);
            let run = async |(index, step): (usize, &Step)| {
                if !interval.is_zero() {
                    sleep_until(start + interval * index as u32).await;
                }
                links[index % links.len()].run(step).await
            };
            let calls = stream::iter(steps.iter().enumerate()).map(run);
            calls.buffer_unordered(width).try_collect::<()>().await?;
        }
        Ok(())
    }

    /// Runs steps through gRPC or a tool, and waits until the nodes are quiet. Neighbouring calls
    /// of one method overlap, except transactions, whose revisions are thus predictable.
    async fn run_untimed(&mut self, steps: Vec<Step>) -> Result {
        let may_overlap = |a: &Step, b: &Step| match (&a.call, &b.call) {
            (Call::Rpc(a), Call::Rpc(b)) => discriminant(a) == discriminant(b),
            _ => false,
        };
        for steps in steps.chunk_by(may_overlap) {
            let call = &steps[0].call;
            let is_tool = matches!(call, Call::Tool { .. });
            let width = if matches!(call, Call::Rpc(Rpc::Txn(_))) { 1 } else { PREPARE_WIDTH };
            let target = self.target(self.leader, self.administrator).await?;
            let link = Link::open(if is_tool { Interface::Cli } else { Interface::Grpc }, target);
            self.run(&[link.await?], steps, width, Duration::ZERO).await?;
            if matches!(call, Call::Rpc(Rpc::AuthEnable(_))) {
                self.administrator = Some("root");
            }
        }
        if has_writes(&steps) {
            self.look().await?;
            meter::settle(&self.cluster, true).await?;
        }
        Ok(())
    }

    /// Finds the leader, and brings the context up to date.
    async fn look(&mut self) -> Result {
        if !self.is_serving {
            return Ok(());
        }
        if self.cluster.size() > 1 {
            self.leader = self.cluster.leader().await?;
            let header = self.cluster.status(self.follower()).await.and_then(|it| it.header);
            self.context.follower = header.ok_or("a follower does not respond")?.member_id;
        }
        self.context.revision =
            self.target(self.leader, self.administrator).await?.revision().await?;
        Ok(())
    }

    fn follower(&self) -> usize {
        (self.leader + 1) % self.cluster.size()
    }

    /// A node, as `user` reaches it. Each user logs in once.
    async fn target(&mut self, node: usize, user: Option<&'static str>) -> Result<Target> {
        let mut target = Target::new(&self.programs, &self.cluster, node);
        if let Some(user) = user {
            if !self.tokens.contains_key(user) {
                self.tokens.insert(user, target.log_in(user).await?);
            }
            target.login = Some((user, self.tokens[user].clone()));
        }
        Ok(target)
    }

    async fn act(&mut self, action: Action) -> Result<usize> {
        let spare = self.cluster.size();
        self.is_serving = matches!(action, Action::Serve | Action::Join);
        match action {
            Action::Kill => (0..=spare).for_each(|node| self.cluster.kill(node)),
            Action::Wipe => {
                self.cluster.kill(spare);
                (0..spare).try_for_each(|node| self.cluster.wipe(node))?;
            }
            Action::StartEmpty => {
                self.cluster.add_flag("--no-bootstrap");
                (0..spare).try_for_each(|node| self.cluster.start_node(node))?;
                self.cluster.wait_until_listening().await?;
            }
            Action::Serve => {
                for node in 0..spare {
                    if !self.cluster.is_running(node) {
                        self.cluster.start_node(node)?;
                    }
                }
                return Ok(self.poll(0, one(0)).await);
            }
            Action::Join => {
                let leaders = self.cluster.applied(self.leader).await;
                let leaders = leaders.ok_or("the leader does not respond")?;
                self.cluster.start_node(spare)?;
                while self.cluster.applied(spare).await < Some(leaders) {
                    sleep(POLL_INTERVAL).await;
                }
                return Ok(self.poll(spare, RangeRequest { serializable: true, ..one(0) }).await);
            }
        }
        Ok(0)
    }

    /// Repeats a read until it succeeds, and returns its number of keys.
    async fn poll(&self, node: usize, range: RangeRequest) -> usize {
        let channel = self.cluster.channel(node);
        loop {
            match calls::read(&channel, range.clone()).await {
                Ok(response) => return response.kvs.len(),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(TIMEOUT, work).await.map_err(|_| format!("no result after {TIMEOUT:?}"))?
}

fn has_writes(steps: &[Step]) -> bool {
    !steps.iter().all(|step| step.call.only_reads())
}
