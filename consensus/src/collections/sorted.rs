//! Strict deserializers for `BTreeSet` and `BTreeMap`, for use with `#[serde(deserialize_with)]`.
//!
//! The formats require keys in strictly ascending order (`docs/design/formats.md`). Serde's own
//! implementations would silently reorder keys and drop duplicates.

use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const UNSORTED: &str = "keys must be in strictly ascending order";

/// Deserializes a set, rejecting unsorted or duplicate elements.
pub(crate) fn set<'de, D, K>(deserializer: D) -> Result<BTreeSet<K>, D::Error>
where
    D: Deserializer<'de>,
    K: Ord + Deserialize<'de>,
{
    let keys = Vec::<K>::deserialize(deserializer)?;
    if !keys.is_sorted_by(|a, b| a < b) {
        return Err(Error::custom(UNSORTED));
    }
    Ok(keys.into_iter().collect())
}

/// Deserializes a map, rejecting unsorted or duplicate keys.
pub(crate) fn map<'de, D, K, V>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
where
    D: Deserializer<'de>,
    K: Ord + Deserialize<'de>,
    V: Deserialize<'de>,
{
    deserializer.deserialize_map(MapVisitor(BTreeMap::new()))
}

struct MapVisitor<K, V>(BTreeMap<K, V>);

impl<'de, K: Ord + Deserialize<'de>, V: Deserialize<'de>> Visitor<'de> for MapVisitor<K, V> {
    type Value = BTreeMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = self.0;
        while let Some((key, value)) = entries.next_entry()? {
            if map.last_key_value().is_some_and(|(last, _)| *last >= key) {
                return Err(Error::custom(UNSORTED));
            }
            map.insert(key, value);
        }
        Ok(map)
    }
}
