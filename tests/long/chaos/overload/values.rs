//! Chooses the value of a request's field, in any API, by its name and type.
//!
//! Independent choices would average out, and one invalid operation voids a whole transaction. So
//! most floods make each choice once, and repeat it in every operation and request (swarm testing,
//! Groce et al., 2012). A field with an unknown name gets the extremes of its type.

use super::bystander;
use super::cluster::PASSWORD;
use super::data::{self, Data, PREFIX, range_end};
use super::payload::SERIAL;
use crate::random::Random;
use raft_kv_protocol::api::LeaseBatch;
use raft_kv_protocol::config::TXN_OPS_DEFAULT;

/// The most elements in all lists of one request, and their deepest nesting.
const ELEMENTS_MAX: usize = 6_000;
const DEPTH_MAX: usize = 40;

/// Just below the limit on a request, and beyond every API's limit.
pub(super) const LARGE_BYTES: usize = 1_400_000;
const EXCESSIVE_BYTES: usize = 5_000_000;

pub(super) struct Values {
    seed: u64,
    data: Data,
    may_write: bool,
    /// Whether each request has choices of its own.
    is_mixed: bool,
    /// Whether choices are the same at every depth, so that nesting goes on to the limit.
    is_recursive: bool,
    /// Whether messages are [corrupt](super::corruption).
    pub(super) is_corrupt: bool,
    requests: u64,
    keys: usize,
    /// How many lists enclose the current field.
    depth: usize,
    /// The product of their lengths.
    copies: usize,
    elements_left: usize,
    /// The number of choices so far, as a measure of the time spent.
    pub(super) choices: usize,
}

impl Values {
    pub(super) fn new(random: &mut Random, data: Data, may_write: bool) -> Self {
        Self {
            seed: random.below(u64::MAX),
            data,
            may_write,
            is_mixed: random.chance(15),
            is_recursive: random.chance(10),
            is_corrupt: false,
            requests: 0,
            keys: 0,
            depth: 0,
            copies: 1,
            elements_left: 0,
            choices: 0,
        }
    }

    pub(super) fn begin_request(&mut self) {
        self.requests += 1;
        self.elements_left = ELEMENTS_MAX;
    }

    /// Returns the generator for the choice called `name`.
    pub(super) fn random(&mut self, name: &str) -> Random {
        self.choices += 1;
        let request = if self.is_mixed { self.requests } else { 0 };
        let depth = if self.is_recursive { 0 } else { self.depth as u64 };
        let name = u64::from(crc32fast::hash(name.as_bytes()));
        Random::new(self.seed ^ name ^ (depth << 32) ^ (request << 40))
    }

    /// Chooses among `count` variants. `name_of` gives the name of each.
    pub(super) fn variant(
        &mut self,
        name: &str,
        count: usize,
        name_of: impl Fn(usize) -> String,
    ) -> usize {
        let mut random = self.random(name);
        // APIs list their most important variant first, such as the only operation that reads.
        let chosen = if random.chance(40) { 0 } else { random.below(count as u64) as usize };
        let is_refused = match name_of(chosen).trim_start_matches("request_") {
            "txn" => self.copies > TXN_OPS_DEFAULT / 2,
            "put" | "delete" | "delete_range" | "claim" => !self.may_write,
            _ => false,
        };
        if is_refused && random.chance(90) { 0 } else { chosen }
    }

    /// A boolean, or whether an optional field is present.
    pub(super) fn flag(&mut self, name: &str) -> bool {
        let percent = match name {
            "value" | "prefix" | "from_revision" | "prev_kv" => 65,
            "session" | "max" | "ignore_lease" | "keep_lease" | "no_puts" | "no_deletes" => 15,
            _ => 35,
        };
        // The first number decides the value of an optional field.
        self.random(name).fork().chance(percent)
    }

    /// A number that differs for each request.
    pub(super) fn unique(&self) -> u64 {
        self.requests
    }

    pub(super) fn number(&mut self, name: &str) -> u64 {
        let (mut random, revision) = (self.random(name), self.data.revision);
        let extreme = random.pick(&[1, 1 << 31, i64::MAX as u64, u64::MAX]);
        let (lease, unique) = (data::LEASE as u64, self.unique());
        match name {
            _ if random.chance(3) => extreme,
            "revision" | "before" => random.pick(&[0, 0, 0, revision / 2, revision]),
            "start_revision" | "from_revision" => {
                random.pick(&[0, 1, revision / 2, revision, revision])
            }
            "lease" => random.pick(&[0, 0, lease]),
            "ID" | "id" => random.pick(&[0, lease, lease, unique, bystander::LEASE as u64]),
            "TTL" | "ttl" => random.pick(&[2, 3_600]),
            "limit" => random.pick(&[0, 0, 1, 500, 1 << 31]),
            "watch_id" | "client" | "sequence" => random.pick(&[0, unique, unique]),
            _ if random.chance(8) => revision / 2,
            _ => 0,
        }
    }

    /// A string or a byte string.
    pub(super) fn text(&mut self, name: &str) -> String {
        let mut random = self.random(name);
        match name {
            "start" | "prefix" | "from" if random.chance(75) => PREFIX.to_owned(),
            // These bounds differ only at their end, so that comparing them takes long.
            "end" | "range_end" if random.chance(20) => {
                format!("{PREFIX}zz{}{SERIAL}", "z".repeat(self.filler(&mut random).len() / 3 * 3))
            }
            "end" | "range_end" => {
                let end = range_end(PREFIX);
                (if random.chance(85) { &end } else { random.pick(&["", "", "\0"]) }).to_owned()
            }
            "key" | "start" | "prefix" | "from" | "after" => self.key(&mut random),
            "name" | "user" | "role" => match random.below(4) {
                0 => random.pick(&["reader", "root"]).to_owned(),
                // As the name of a lock, this makes all the data its queue.
                1 => format!("{PREFIX}d"),
                _ => self.key(&mut random),
            },
            "password" if random.chance(80) => random.pick(&[PASSWORD, SERIAL]).to_owned(),
            _ => self.filler(&mut random),
        }
    }

    fn key(&mut self, random: &mut Random) -> String {
        self.keys += 1;
        match random.below(8) {
            0 => self.data.key(0),
            1..5 if self.copies * self.data.key(0).len() < LARGE_BYTES => self.data.key(self.keys),
            5 => format!("{PREFIX}n/{SERIAL}{}", self.filler(random)),
            _ => format!("{PREFIX}n/{SERIAL}"),
        }
    }

    fn filler(&self, random: &mut Random) -> String {
        let most = if random.chance(4) { EXCESSIVE_BYTES } else { LARGE_BYTES } / self.copies;
        let bytes = random.pick(&[0, 0, 100, 7_000, 60_000, most, most]).min(most);
        // JSON needs six bytes for a control character.
        random.pick(&["v", "v", "v", "\u{1}"]).repeat(bytes)
    }

    /// Calls `build` with the length of the list called `name`.
    pub(super) fn list<T>(&mut self, name: &str, build: impl FnOnce(&mut Self, usize) -> T) -> T {
        let (mut random, copies) = (self.random(name), self.copies);
        // A nested transaction may have only the operations that the outer ones leave.
        let most = TXN_OPS_DEFAULT >> self.depth.min(6);
        let length = match name {
            _ if self.depth == DEPTH_MAX => 0,
            _ if random.chance(1) => ELEMENTS_MAX,
            "success" => random.pick(&[1, 4, 16, 64, 64, most, self.data.keys()]).min(most),
            "keep_alive_batch" => random.pick(&[1, LeaseBatch::LEN_MAX]),
            _ if random.chance(85) => 0,
            _ => random.pick(&[1, 16, most]).min(most),
        };
        let length = length.min(self.elements_left).min(ELEMENTS_MAX / copies);
        self.elements_left -= length;
        (self.depth, self.copies) = (self.depth + 1, copies * length.max(1));
        let list = build(self, length);
        (self.depth, self.copies) = (self.depth - 1, copies);
        list
    }
}
