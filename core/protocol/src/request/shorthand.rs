//! Shorthands in JSON requests, which are handy in hand-written frames.
//!
//! `set` and `delete` decode to a [`Write::Txn`], and `get`, `list` and `scan` to a
//! [`Read::Range`]. They get the replies of those, and nothing encodes them.

use crate::api::{Condition, KeyRange, Range, Read, Write};
use crate::bytes::Bytes;
use crate::config::Limits;
use crate::id::Revision;
use crate::text;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, DeserializeSeed, Error, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;
use std::marker::PhantomData;

/// An enum that accepts more variants in JSON than it has.
pub(super) trait Expand: DeserializeOwned {
    /// The variants of `Short`.
    const NAMES: &[&str];
    type Short: DeserializeOwned;

    fn expand(short: Self::Short) -> Self;
}

#[derive(Deserialize)]
pub(super) struct Text(#[serde(with = "text")] Bytes);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ShortWrite {
    Set { key: Text, value: Text, condition: Option<Condition> },
    Delete { key: Text, condition: Option<Condition> },
}

impl Expand for Write {
    const NAMES: &[&str] = &["set", "delete"];
    type Short = ShortWrite;

    fn expand(short: ShortWrite) -> Self {
        match short {
            ShortWrite::Set { key, value, condition } => {
                Self::set(key.0, value.0, condition.unwrap_or_default())
            }
            ShortWrite::Delete { key, condition } => {
                Self::delete(key.0, condition.unwrap_or_default())
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ShortRead {
    Get { key: Text },
    List { prefix: Text, after: Option<Text>, limit: u64, keys_only: Option<bool> },
    Scan { keys: KeyRange, revision: Option<Revision>, limit: u64, keys_only: Option<bool> },
}

impl Expand for Read {
    const NAMES: &[&str] = &["get", "list", "scan"];
    type Short = ShortRead;

    fn expand(short: ShortRead) -> Self {
        let (keys, revision, limit, keys_only) = match short {
            ShortRead::Get { key } => return Self::get(key.0),
            ShortRead::List { prefix, after, limit, keys_only } => {
                let keys = KeyRange::Prefix(prefix.0);
                (after.map(|last| keys.after(&last.0)).unwrap_or(keys), None, limit, keys_only)
            }
            ShortRead::Scan { keys, revision, limit, keys_only } => {
                (keys, revision, limit, keys_only)
            }
        };
        let page = Range::page(keys, limit, &Limits::default());
        Self::Range(Range { revision, keys_only: keys_only.unwrap_or_default(), ..page })
    }
}

/// For `#[serde(deserialize_with)]`. An untagged enum would buffer the input without the limits on
/// a transaction, and would hide the reason for an error.
pub(super) fn deserialize<'de, D: Deserializer<'de>, T: Expand>(input: D) -> Result<T, D::Error> {
    if input.is_human_readable() {
        input.deserialize_any(ByName(PhantomData))
    } else {
        T::deserialize(input)
    }
}

struct ByName<T>(PhantomData<T>);

impl<'de, T: Expand> Visitor<'de> for ByName<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the name of an operation, or an object with that name as its only key")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<T, E> {
        T::deserialize(name.into_deserializer())
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<T, M::Error> {
        let name: Option<String> = map.next_key()?;
        let is_short = name.as_deref().is_some_and(|name| T::NAMES.contains(&name));
        let input = MapAccessDeserializer::new(Peeked { name, map });
        if is_short { T::Short::deserialize(input).map(T::expand) } else { T::deserialize(input) }
    }
}

/// An object whose only key has already been read.
struct Peeked<M> {
    name: Option<String>,
    map: M,
}

impl<'de, M: MapAccess<'de>> MapAccess<'de> for Peeked<M> {
    type Error = M::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, M::Error> {
        self.name.take().map(|name| seed.deserialize(name.into_deserializer())).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, M::Error> {
        self.map.next_value_seed(seed)
    }
}
