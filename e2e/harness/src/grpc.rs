//! gRPC calls with messages that are already encoded, for tests that call every method.

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::stream::BoxStream;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

/// Calls a method such as `/trilith.v1.KV/Get`, and returns its stream of responses.
pub async fn call(
    channel: &Channel,
    method: &str,
    request: Request<BoxStream<'static, Bytes>>,
) -> Result<Streaming<Bytes>, Status> {
    let path = method.parse().map_err(|_| Status::internal("the path is invalid"))?;
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(grpc.streaming(request, path, RawCodec).await?.into_inner())
}

struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put(message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
