//! A deserializer for lists whose elements are much larger in memory than on the wire.

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;
use std::marker::PhantomData;

/// Reads a list of at most `len_max` elements. Fails at the first element too many.
pub fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
    len_max: usize,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(List { len_max, element: PhantomData })
}

struct List<T> {
    len_max: usize,
    element: PhantomData<T>,
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for List<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at most {} elements", self.len_max)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::with_capacity(elements.size_hint().unwrap_or(0).min(self.len_max));
        while let Some(element) = elements.next_element()? {
            if list.len() == self.len_max {
                return Err(Error::invalid_length(self.len_max + 1, &self));
            }
            list.push(element);
        }
        Ok(list)
    }
}
