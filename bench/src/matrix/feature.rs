//! How features and their scenes are described.

use super::call::Step;
use crate::cluster::Layout;
use std::fmt;
use std::time::Duration;

/// A way to reach a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interface {
    Grpc,
    /// The JSON gateway of etcd's API, and the other HTTP paths that both systems have.
    Gateway,
    /// Our HTTP API.
    Http,
    /// Our protocol in binary frames, without sessions or retries.
    WebSocket,
    /// The Rust client.
    Rust,
    /// The command-line tools.
    Cli,
}

/// Features that share a cluster and its data. Each system and size gets a new cluster.
pub(super) struct Scene {
    pub(super) name: &'static str,
    pub(super) layout: Layout,
    /// The small and the large size.
    pub(super) sizes: [usize; 2],
    /// What the sizes count.
    pub(super) unit: &'static str,
    pub(super) setup: Steps,
    /// They run in this order, but any of them may be left out.
    pub(super) features: Vec<Feature>,
}

/// What is timed in a row. It runs once through each interface that offers all of its steps.
pub(super) struct Feature {
    pub(super) name: &'static str,
    pub(super) steps: Steps,
    /// Runs first, untimed, through gRPC or a tool.
    pub(super) prepare: Steps,
    /// Runs next, untimed, on the links that the steps will use.
    pub(super) warm_up: Steps,
    /// Runs last, untimed, to check the effect of the steps.
    pub(super) verify: Steps,
    pub(super) interfaces: &'static [Interface],
    /// The number of steps in flight at a size.
    pub(super) width: fn(usize) -> usize,
    /// The number of links at a size. They get the steps in turn.
    pub(super) links: fn(usize) -> usize,
    /// The steps start evenly spread over this time.
    pub(super) spread: Duration,
    /// Whether each step opens a link of its own.
    pub(super) reconnects: bool,
    pub(super) is_at_follower: bool,
    /// The user that the links log in as, in a scene that turns authentication on.
    pub(super) user: Option<&'static str>,
    /// Another user, and the untimed steps of its gRPC link, which stays open meanwhile.
    pub(super) bystander: Option<(&'static str, Steps)>,
}

pub(super) type Steps = fn(&Context) -> Vec<Step>;

/// What steps may depend on.
#[derive(Clone, Debug, Default)]
pub(super) struct Context {
    pub(super) size: usize,
    /// Differs between the measurements on a cluster, for names and IDs that must be new.
    pub(super) serial: usize,
    /// The store's revision before the steps.
    pub(super) revision: i64,
    /// The member ID of a follower, if there is one.
    pub(super) follower: u64,
    /// The working directory of tools.
    pub(super) dir: String,
    /// The members' client addresses, separated by commas.
    pub(super) members: String,
    /// The peer URLs of the first member and of the spare node.
    pub(super) first_peer: String,
    pub(super) spare_peer: String,
}

impl Interface {
    pub(super) const ALL: [Self; 6] =
        [Self::Grpc, Self::Gateway, Self::Http, Self::WebSocket, Self::Rust, Self::Cli];

    /// The interface of etcd with which this one is compared.
    pub(super) fn rival(self) -> Self {
        match self {
            Self::Grpc | Self::WebSocket | Self::Rust => Self::Grpc,
            Self::Gateway | Self::Http => Self::Gateway,
            Self::Cli => Self::Cli,
        }
    }
}

impl fmt::Display for Interface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(["gRPC", "gateway", "HTTP", "WebSocket", "Rust", "CLI"][*self as usize])
    }
}

impl Scene {
    /// The steps of a feature at the small size, for a look at their kind.
    pub(super) fn sample(&self, feature: &Feature) -> Vec<Step> {
        (feature.steps)(&Context { size: self.sizes[0], revision: 1, ..Context::default() })
    }
}

/// A feature whose steps go to the leader, one at a time on one link.
pub(super) fn feature(name: &'static str, steps: Steps) -> Feature {
    Feature {
        name,
        steps,
        prepare: |_| Vec::new(),
        warm_up: |_| Vec::new(),
        verify: |_| Vec::new(),
        interfaces: &Interface::ALL,
        width: |_| 1,
        links: |_| 1,
        spread: Duration::ZERO,
        reconnects: false,
        is_at_follower: false,
        user: None,
        bystander: None,
    }
}

impl Feature {
    pub(super) fn prepare(self, prepare: Steps) -> Self {
        Self { prepare, ..self }
    }

    pub(super) fn warm_up(self, warm_up: Steps) -> Self {
        Self { warm_up, ..self }
    }

    pub(super) fn verify(self, verify: Steps) -> Self {
        Self { verify, ..self }
    }

    /// Leaves out all other interfaces.
    pub(super) fn via(self, interfaces: &'static [Interface]) -> Self {
        Self { interfaces, ..self }
    }

    pub(super) fn width(self, width: fn(usize) -> usize) -> Self {
        Self { width, ..self }
    }

    pub(super) fn links(self, links: fn(usize) -> usize) -> Self {
        Self { links, ..self }
    }

    pub(super) fn spread(self, spread: Duration) -> Self {
        Self { spread, ..self }
    }

    pub(super) fn reconnecting(self) -> Self {
        Self { reconnects: true, ..self }
    }

    pub(super) fn at_follower(self) -> Self {
        Self { is_at_follower: true, ..self }
    }

    pub(super) fn user(self, user: &'static str) -> Self {
        Self { user: Some(user), ..self }
    }

    pub(super) fn beside(self, user: &'static str, steps: Steps) -> Self {
        Self { bystander: Some((user, steps)), ..self }
    }
}
