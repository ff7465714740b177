//! Writes the trace of one Raft node. docs/learn/traces.md describes the format.
//!
//! Values are printed with `Debug`, which is JSON for numbers, booleans, plain strings and lists
//! of them. Give entries as a list of terms, and "no vote" as -1.

use std::fmt::Debug;
use std::io::Write;

/// Names and values, such as `&[("term", &3), ("role", &"leader")]`.
pub type Fields<'a> = &'a [(&'a str, &'a dyn Debug)];

pub struct Tracer<W> {
    node: u64,
    out: W,
    first: u64,
    log: Vec<u64>,
}

impl<W: Write> Tracer<W> {
    /// Logs a start. Call this whenever a node starts, for example with `std::io::stdout()`.
    pub fn new(node: u64, out: W) -> Self {
        let mut tracer = Self { node, out, first: 0, log: Vec::new() };
        tracer.event("start", &[]);
        tracer
    }

    pub fn event(&mut self, event: &str, fields: Fields) {
        let mut line = format!("{{\"node\":{},\"event\":{event:?}", self.node);
        line.extend(fields.iter().map(|(name, value)| format!(",{name:?}:{value:?}")));
        self.out.write_all((line + "}\n").as_bytes()).expect("the trace can be written");
    }

    /// `first` is the index of `terms[0]`. Only the terms that have changed are written.
    pub fn state(&mut self, first: u64, terms: &[u64], fields: Fields) {
        let pairs = terms.iter().zip(&self.log);
        let same = pairs.take_while(|(new, old)| first == self.first && new == old).count();
        (self.first, self.log) = (first, terms.to_vec());
        let log: Fields = &[("firstIndex", &(first + same as u64)), ("log", &&terms[same..])];
        self.event("state", &[fields, log].concat());
    }

    pub fn send(&mut self, to: u64, kind: &str, fields: Fields) {
        self.event("send", &[&[("to", &to as &dyn Debug), ("type", &kind)], fields].concat());
    }

    pub fn recv(&mut self, from: u64, kind: &str, fields: Fields) {
        self.event("recv", &[&[("from", &from as &dyn Debug), ("type", &kind)], fields].concat());
    }
}
