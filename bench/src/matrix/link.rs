//! A client's link to a node, through any interface.

mod cli;
mod etcd;
mod feed;
mod http;
mod native;
mod socket;
mod target;
mod tool;
mod translate;
mod web;

pub(super) use cli::command;
#[cfg(test)]
pub(super) use etcd::METHODS;
pub(super) use target::Target;

use super::Result;
use super::call::{Call, PASSWORD, Step};
use super::data::{get, one};
use super::feature::{Feature, Interface, Scene};
use super::rpc::Rpc;
use crate::cluster::System;
use etcd::Etcd;
use feed::Feed;
use native::Native;
use prost::Message as _;
use raft_kv_etcd_api::etcdserverpb::{AuthenticateRequest, AuthenticateResponse, RangeResponse};
use std::cell::Cell;
use web::Web;

/// The connections of one client.
pub(super) struct Link {
    kind: Kind,
    /// The latest stream of watches.
    feed: Cell<Option<Feed>>,
}

#[allow(clippy::large_enum_variant, reason = "there is one for each connection")]
enum Kind {
    Etcd(Etcd),
    Http(Web),
    Native(Native),
    Cli(Box<Target>),
}

/// The interfaces of `system` that offer all steps of a feature.
pub(super) fn offering(system: System, scene: &Scene, feature: &Feature) -> Vec<Interface> {
    let steps = scene.sample(feature);
    let offers = |interface, call: &Call| match interface {
        _ if system == System::Etcd && interface != Interface::rival(interface) => false,
        _ if matches!(call, Call::Nodes(_)) => true,
        Interface::Grpc | Interface::Gateway => etcd::offers(system, interface, call),
        Interface::Http => http::offers(call),
        Interface::WebSocket | Interface::Rust => native::offers(interface, call),
        Interface::Cli => command(system, call).is_some(),
    };
    let interfaces = feature.interfaces.iter().copied();
    interfaces.filter(|it| steps.iter().all(|step| offers(*it, &step.call))).collect()
}

impl Link {
    pub(super) async fn open(interface: Interface, target: Target) -> Result<Self> {
        let kind = match interface {
            Interface::Grpc => Kind::Etcd(Etcd::grpc(&target)),
            Interface::Gateway => Kind::Etcd(Etcd::gateway(&target)),
            Interface::Http => Kind::Http(Web::new(&target, "Bearer ")),
            Interface::WebSocket => Kind::Native(Native::socket(&target).await?),
            Interface::Rust => Kind::Native(Native::client(&target)),
            Interface::Cli => Kind::Cli(Box::new(target)),
        };
        Ok(Self { kind, feed: Cell::default() })
    }

    /// Makes a first request, so that later ones need not connect.
    pub(super) async fn connect(&self) -> Result {
        match &self.kind {
            Kind::Cli(_) => Ok(()),
            // Our HTTP API treats a missing key as an error.
            Kind::Http(web) => web.fetch("GET /v1/status", Default::default()).await.map(drop),
            _ => self.count(&get(0)).await.map(drop),
        }
    }

    /// Runs a step, and checks its answer.
    pub(super) async fn run(&self, step: &Step) -> Result {
        step.check(self.count(step).await?)
    }

    async fn count(&self, Step { call, expected }: &Step) -> Result<usize> {
        let mut feed = match (&self.kind, call) {
            (Kind::Cli(target), _) => {
                let command = command(target.system, call).ok_or("there is no such command")?;
                return tool::run(target, &command, *expected).await;
            }
            (_, Call::Receive | Call::Cancel) => self.feed.take().ok_or("there is no watch")?,
            (Kind::Etcd(etcd), Call::Watch(watches)) => etcd.watch(watches).await?,
            (Kind::Etcd(etcd), Call::Observe) => etcd.observe().await?,
            (Kind::Etcd(etcd), _) => return etcd.count(call).await,
            (Kind::Http(web), Call::Watch(watches)) => http::watch(web, watches).await?,
            (Kind::Http(web), _) => return http::count(web, call).await,
            (Kind::Native(native), Call::Watch(watches)) => native.watch(watches).await?,
            (Kind::Native(native), Call::Observe) => native.observe()?,
            (Kind::Native(native), _) => return native.count(call).await,
        };
        let count = match call {
            Call::Cancel => feed.cancel().await,
            _ => feed.events(*expected).await,
        };
        self.feed.set(Some(feed));
        count
    }
}

impl Target {
    /// The store's revision.
    pub(super) async fn revision(&self) -> Result<i64> {
        let response = Etcd::grpc(self).call(&Rpc::Range(one(0))).await?;
        Ok(crate::calls::revision(RangeResponse::decode(response)?.header))
    }

    /// Returns a token for `user`.
    pub(super) async fn log_in(&self, user: &str) -> Result<String> {
        let request = AuthenticateRequest { name: user.into(), password: PASSWORD.into() };
        let response = Etcd::grpc(self).call(&Rpc::Authenticate(request)).await?;
        Ok(AuthenticateResponse::decode(response)?.token)
    }
}
