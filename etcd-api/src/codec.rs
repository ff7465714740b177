//! The protobuf codec of all services.

use prost::Message;
use std::marker::PhantomData;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// Starts with small buffers. tonic's default allocates 16 KiB for every call, so that a few
/// hundred concurrent ones overflow the CPU cache.
#[derive(Debug)]
pub(crate) struct SmallBufferCodec<T, U>(BufferSettings, PhantomData<(T, U)>);

impl<T, U> Default for SmallBufferCodec<T, U> {
    fn default() -> Self {
        Self(BufferSettings::new(512, 32 << 10), PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for SmallBufferCodec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(self.0)
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(self.0)
    }
}
