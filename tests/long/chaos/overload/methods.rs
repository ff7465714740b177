//! Every method of every API, and how often the search tries each.

use super::cold::ColdWork;
use super::flood::Theme;
use super::values::Values;
use super::{corruption, data, frames, protobuf, routes};
use crate::random::Random;
use prost::Message as _;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use std::fmt;

#[derive(Clone)]
pub(super) enum Method {
    Grpc {
        path: String,
        descriptor: MethodDescriptor,
    },
    Gateway {
        path: String,
        descriptor: MethodDescriptor,
    },
    Http {
        route: &'static str,
    },
    Frame {
        path: frames::Path,
        is_json: bool,
    },
    Ping,
    /// One delete of all the data, while the other floods are running.
    DeleteAll,
    /// Transactions that need many of the stored values.
    Cold(ColdWork),
}

pub(super) struct Methods {
    /// Each method with the checksum of its name.
    all: Vec<(Method, u32)>,
    /// The positions of the methods that the run is restricted to.
    selected: Vec<usize>,
}

impl Methods {
    /// Attacks will use only the methods whose names contain `only`.
    pub(super) fn all(only: &str) -> Result<Self, String> {
        let pool =
            DescriptorPool::decode(raft_kv_etcd_api::DESCRIPTORS).expect("valid descriptors");
        let mut all = vec![Method::Ping, Method::DeleteAll];
        for (path, api, name) in raft_kv_server::testing::calls() {
            let is_it = |it: &MethodDescriptor| short_name(it) == name;
            let descriptor = pool.services().find_map(|service| service.methods().find(is_it));
            let descriptor = descriptor.expect("every call has a descriptor");
            all.push(match api {
                "grpc" => Method::Grpc { path, descriptor },
                _ => Method::Gateway { path, descriptor },
            });
        }
        all.extend(ColdWork::ALL.map(Method::Cold));
        all.extend(routes::ROUTES.map(|route| Method::Http { route }));
        for path in frames::paths() {
            all.extend([false, true].map(|is_json| Method::Frame { path: path.clone(), is_json }));
        }
        // The gateway has several paths for each method.
        all.sort_by_cached_key(Method::to_string);
        all.dedup_by_key(|method| method.to_string());
        let selected: Vec<_> =
            (0..all.len()).filter(|at| all[*at].to_string().contains(only)).collect();
        if selected.is_empty() {
            return Err(format!("no method matches `{only}`"));
        }
        let all = all.iter().map(|it| (it.clone(), crc32fast::hash(it.to_string().as_bytes())));
        Ok(Self { all: all.collect(), selected })
    }

    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    /// The method of the flood with this seed.
    pub(super) fn of(&self, seed: u32) -> &Method {
        &self.all[self.position(seed)].0
    }

    /// Uses rendezvous hashing, so that nearly all seeds keep their method when one is added.
    fn position(&self, seed: u32) -> usize {
        let score = |at: &usize| {
            Random::new((u64::from(seed) << 32) | u64::from(self.all[*at].1)).below(u64::MAX)
        };
        (0..self.all.len()).max_by_key(score).expect("there are methods")
    }

    /// Returns the seeds of an attack's floods. Most attacks have one or two methods by weight, and
    /// often one of any method. The others have several floods of one [`Theme`].
    pub(super) fn draw_attack(&self, random: &mut Random) -> Vec<u32> {
        let weighted = |theme| -> Vec<_> {
            let suitable = self.selected.iter().filter(|at| self.all[**at].0.suits(theme));
            suitable.flat_map(|at| vec![*at; self.all[*at].0.weight()]).collect()
        };
        let themed =
            random.pick(&[(Theme::Framing, 2), (Theme::Corruption, 6), (Theme::Listening, 5)]);
        let is_themed = random.chance(50) && !weighted(themed.0).is_empty();
        let (theme, count) =
            if is_themed { themed } else { (Theme::Mixed, random.pick(&[1, 2, 2])) };
        let choices = weighted(theme);
        let mut wanted: Vec<_> = (0..count).map(|_| random.pick(&choices)).collect();
        wanted.extend(match theme {
            Theme::Mixed | Theme::Corruption => {
                random.chance(60).then(|| random.pick(&self.selected))
            }
            // Watches cost most when everything changes at once.
            Theme::Listening => self.all.iter().position(|(it, _)| matches!(it, Method::DeleteAll)),
            Theme::Framing => None,
        });
        let find_seed = |wanted| loop {
            let seed = random.below(100_000_000) as u32;
            if Theme::of(seed) == theme && self.position(seed) == wanted {
                return seed;
            }
        };
        wanted.into_iter().map(find_seed).collect()
    }
}

impl Method {
    fn suits(&self, theme: Theme) -> bool {
        match theme {
            Theme::Mixed => true,
            Theme::Framing => matches!(self, Self::Grpc { .. }),
            // A renewal has a single number, and would crowd out the richer messages.
            Theme::Corruption => !self.mentions(&["keepalive", "http", "cold"]),
            Theme::Listening => self.mentions(&["watch", "observe"]),
        }
    }

    /// Most methods only refuse these callers. Those that reach the keys or keep state have far
    /// more cases to explore.
    fn weight(&self) -> usize {
        let weight = if self.is_client_streaming() {
            40
        } else if self.mentions(&["txn", ".range", "watch.create"]) {
            20
        } else if self.mentions(&["range", "put", "/kv", "watch", "lease", "lock", "election"]) {
            2
        } else {
            return 1;
        };
        // The other APIs are mostly adapters for these two.
        let is_direct =
            matches!(self, Self::Grpc { .. } | Self::Frame { is_json: false, .. } | Self::Cold(_));
        if is_direct { 4 * weight } else { weight }
    }

    /// Whether the method's name, in lower case, contains one of `words`.
    pub(super) fn mentions(&self, words: &[&str]) -> bool {
        let name = self.to_string().to_lowercase();
        words.iter().any(|word| name.contains(word))
    }

    pub(super) fn is_client_streaming(&self) -> bool {
        matches!(self, Self::Grpc { descriptor, .. } | Self::Gateway { descriptor, .. }
            if descriptor.is_client_streaming())
    }

    /// Encodes one message or request body. Returns `None` if there is none with these values.
    pub(super) fn encode(&self, values: &mut Values) -> Option<Vec<u8>> {
        values.begin_request();
        let (random, is_corrupt) = (&mut values.random("corruption"), values.is_corrupt);
        Some(match self {
            Self::Grpc { descriptor, .. } => {
                let message = protobuf::message(&descriptor.input(), values).encode_to_vec();
                if is_corrupt {
                    corruption::grpc(&descriptor.input(), message, random)
                } else {
                    protobuf::framed(&message)
                }
            }
            Self::Gateway { descriptor, .. } => {
                let message =
                    serde_json::to_vec(&protobuf::message(&descriptor.input(), values)).ok()?;
                if is_corrupt { corruption::json(message, random) } else { message }
            }
            Self::Http { route } => routes::body(route, values),
            Self::Frame { path, is_json } => {
                let message = frames::encode(&frames::frame(path, values)?, *is_json);
                let corruption = if *is_json { corruption::json } else { corruption::bytes };
                let message = if is_corrupt { corruption(message, random) } else { message };
                let bytes_max =
                    if random.chance(15) { random.pick(&[1, 125, 5_000]) } else { usize::MAX };
                frames::fragments(&message, *is_json, bytes_max)
            }
            Self::Ping => frames::ping(),
            Self::DeleteAll => protobuf::framed(&data::delete_all().encode_to_vec()),
            Self::Cold(_) => unreachable!("such a flood builds its own messages"),
        })
    }
}

fn short_name(method: &MethodDescriptor) -> String {
    format!("{}.{}", method.parent_service().name(), method.name())
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Grpc { descriptor, .. } => write!(f, "grpc {}", short_name(descriptor)),
            Self::Gateway { descriptor, .. } => write!(f, "gateway {}", short_name(descriptor)),
            Self::Http { route } => write!(f, "http {}", route.split('?').next().unwrap_or(route)),
            Self::Frame { path, is_json: false } => write!(f, "ws {}", path.join(".")),
            Self::Frame { path, is_json: true } => write!(f, "ws-json {}", path.join(".")),
            Self::Ping => write!(f, "ws ping"),
            Self::DeleteAll => write!(f, "grpc delete of all data"),
            Self::Cold(work) => write!(f, "grpc cold txn {work:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::data::Data;
    use super::*;

    #[test]
    fn every_method_has_requests() {
        let (methods, mut random) = (Methods::all("request.write.txn").unwrap(), Random::new(1));
        let data = Data::draw(&mut random);
        for (method, _) in methods.all.iter().filter(|(method, _)| !method.mentions(&["cold"])) {
            let encodes = |_| method.encode(&mut Values::new(&mut random, data, true)).is_some();
            assert!((0..10).any(encodes), "{method}");
        }
    }
}
