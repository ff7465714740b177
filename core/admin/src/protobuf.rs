//! Reads protobuf's wire format without a schema. See <https://protobuf.dev/programming-guides/>.

/// The content of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content<'a> {
    /// A varint, or a number of fixed width.
    Number(u64),
    /// A string, bytes or a message.
    Bytes(&'a [u8]),
}

/// Iterates over the numbers and contents of a message's fields.
#[derive(Clone)]
pub(crate) struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// Returns `None` unless all of `bytes` is a message. Nested messages are not checked.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut rest = Self(bytes);
        while !rest.0.is_empty() {
            rest.next()?;
        }
        Some(Self(bytes))
    }

    /// The last content of a field, as a parser with a schema would choose.
    pub(crate) fn get(&self, number: u64) -> Option<Content<'a>> {
        self.clone().filter(|field| field.0 == number).last().map(|field| field.1)
    }

    /// A field's bytes, which are empty by default.
    pub(crate) fn bytes(&self, number: u64) -> &'a [u8] {
        if let Some(Content::Bytes(bytes)) = self.get(number) { bytes } else { &[] }
    }

    /// A field's number, which is 0 by default.
    pub(crate) fn number(&self, number: u64) -> u64 {
        if let Some(Content::Number(value)) = self.get(number) { value } else { 0 }
    }

    fn take(&mut self, length: u64) -> Option<&'a [u8]> {
        self.0.split_off(..usize::try_from(length).ok()?)
    }

    fn varint(&mut self) -> Option<u64> {
        let length = self.0.iter().take(10).position(|byte| byte & 0x80 == 0)? + 1;
        let bytes = self.take(length as u64)?;
        Some(bytes.iter().rfold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
    }

    fn fixed(&mut self, length: u64) -> Option<u64> {
        Some(self.take(length)?.iter().rfold(0, |value, byte| value << 8 | u64::from(*byte)))
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = (u64, Content<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let tag = self.varint().filter(|tag| (8..1 << 32).contains(tag))?;
        let content = match tag & 7 {
            0 => Content::Number(self.varint()?),
            1 => Content::Number(self.fixed(8)?),
            2 => Content::Bytes(self.varint().and_then(|length| self.take(length))?),
            5 => Content::Number(self.fixed(4)?),
            _ => return None,
        };
        Some((tag >> 3, content))
    }
}
