//! Builds any WebSocket frame, with a serde deserializer that makes up its input. So a new frame,
//! request or field needs no change here.

use super::data::Data;
use super::values::Values;
use crate::random::Random;
use raft_kv_protocol::wire::Frame;
use serde::de::value::{Error, MapDeserializer};
use serde::de::{
    DeserializeSeed, EnumAccess, Error as _, IntoDeserializer as _, SeqAccess, VariantAccess,
    Visitor,
};
use serde::{Deserialize as _, Deserializer, forward_to_deserialize_any};
use std::cell::Cell;
use std::iter;

/// The enums whose variants count as different methods, where they directly enclose each other.
const METHOD_ENUMS: [&str; 5] = ["Frame", "Request", "Read", "Write", "WatchRequest"];

type Names = &'static [&'static str];

/// The variants that lead to a method, such as `request`, `read` and `range`.
pub(super) type Path = Vec<&'static str>;

/// Returns the paths of all methods, including the frames that only a node should send.
pub(super) fn paths() -> Vec<Path> {
    let mut random = Random::new(0);
    let data = Data::draw(&mut random);
    let mut values = Values::new(&mut random, data, true);
    let (mut complete, mut open) = (Vec::new(), vec![Path::new()]);
    while let Some(path) = open.pop() {
        match build(&path, &mut values).1 {
            [] => complete.push(path),
            // `Frame::Peer` only holds a place in the numbering, and has no value.
            variants => {
                let variants = variants.iter().filter(|name| **name != "peer");
                open.extend(variants.map(|it| [&path[..], &[*it]].concat()));
            }
        }
    }
    complete
}

/// Returns `None` if the types refuse the values, as they do with too deep a transaction.
pub(super) fn frame(path: &[&'static str], values: &mut Values) -> Option<Frame> {
    build(path, values).0
}

/// Also returns the variants with which an incomplete `path` can go on.
fn build(path: &[&'static str], values: &mut Values) -> (Option<Frame>, Names) {
    let next = Cell::default();
    let field = Field { values, name: "", parent: "", path: Some(path), next: &next };
    (Frame::deserialize(field).ok(), next.get())
}

struct Field<'a> {
    values: &'a mut Values,
    /// The name of the field or variant, and of the one that encloses it.
    name: &'static str,
    parent: &'static str,
    /// The rest of the path, or `None` within an enum that is not part of it.
    path: Option<&'a [&'static str]>,
    next: &'a Cell<Names>,
}

/// The fields or elements within a field.
struct Children<'a, I>(Field<'a>, I);

macro_rules! integers {
    ($($method:ident $visit:ident),*) => {$(
        fn $method<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.number() as _)
        }
    )*};
}

impl Field<'_> {
    fn number(&mut self) -> u64 {
        match (self.parent, self.name) {
            ("request" | "create", "id") => self.values.unique(),
            // These fields are optional, so 0 does not stand for none.
            (_, "lease" | "keep_alive_batch") => self.values.number("id"),
            (_, "revision" | "before" | "max") => self.values.number("from_revision"),
            (_, name) => self.values.number(name),
        }
    }
}

impl<'de> Deserializer<'de> for Field<'_> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.number())
    }

    forward_to_deserialize_any! {
        i8 i16 i128 u64 u128 f32 f64 char unit_struct tuple_struct identifier ignored_any
    }

    integers!(deserialize_u8 visit_u8, deserialize_u16 visit_u16, deserialize_u32 visit_u32);
    integers!(deserialize_i32 visit_i32, deserialize_i64 visit_i64);

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.values.flag(self.name))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.values.text(self.name))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_byte_buf(self.values.text(self.name).into())
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.values.flag(self.name) { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Self { values, name, parent, next, .. } = self;
        values.list(name, |values, length| {
            Field { values, name, parent, path: None, next }.deserialize_tuple(length, visitor)
        })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, n: usize, visitor: V) -> Result<V::Value, Error> {
        let names = iter::repeat_n(self.name, n);
        visitor.visit_seq(Children(self, names))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(iter::empty::<((), ())>()))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.struct_variant(fields, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        kind: &str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (name, path) = match self.path.filter(|_| METHOD_ENUMS.contains(&kind)) {
            Some([variant, rest @ ..]) => (*variant, Some(rest)),
            Some([]) => {
                self.next.set(variants);
                return Err(Error::custom("the path is incomplete"));
            }
            None if kind == "KeyRange" && self.values.flag("prefix") => ("prefix", None),
            None => {
                let name_of = |at: usize| variants[at].to_owned();
                (variants[self.values.variant(kind, variants.len(), name_of)], None)
            }
        };
        visitor.visit_enum(Self { name, path, ..self })
    }
}

impl<'de, I: Iterator<Item = &'static str>> SeqAccess<'de> for Children<'_, I> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        let Some(name) = self.1.next() else { return Ok(None) };
        let Field { name: parent, path, next, .. } = self.0;
        seed.deserialize(Field { values: self.0.values, name, parent, path, next }).map(Some)
    }
}

impl<'de> EnumAccess<'de> for Field<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self), Error> {
        seed.deserialize(self.name.into_deserializer()).map(|variant| (variant, self))
    }
}

impl<'de> VariantAccess<'de> for Field<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, n: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(n, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Children(self, fields.iter().copied()))
    }
}

/// Encodes a frame as a client's WebSocket message (RFC 6455 §5.2). Its mask is zero, so that the
/// bytes can be changed and sent again as they are.
pub(super) fn message(frame: &Frame, is_json: bool) -> Vec<u8> {
    fragments(&encode(frame, is_json), is_json, usize::MAX)
}

/// The payload of such a message.
pub(super) fn encode(frame: &Frame, is_json: bool) -> Vec<u8> {
    if is_json {
        serde_json::to_vec(frame).expect("every frame has a JSON form")
    } else {
        frame.encode()
    }
}

/// Encodes a message in fragments of at most `bytes_max`.
pub(super) fn fragments(mut payload: &[u8], is_json: bool, bytes_max: usize) -> Vec<u8> {
    let (mut out, mut opcode) = (Vec::new(), if is_json { 1 } else { 2 });
    while let Some(fragment) = payload.split_off(..bytes_max) {
        out.extend(masked(std::mem::take(&mut opcode), fragment));
    }
    out.extend(masked(0x80 | opcode, payload));
    out
}

/// A WebSocket ping of the largest size.
pub(super) fn ping() -> Vec<u8> {
    masked(0x89, &[0; 125])
}

fn masked(first_byte: u8, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u64).to_be_bytes();
    let (short, extended) = match payload.len() {
        ..126 => (length[7], &[][..]),
        126..65_536 => (126, &length[6..]),
        _ => (127, &length[..]),
    };
    [&[first_byte, 0x80 | short], extended, &[0; 4], payload].concat()
}
