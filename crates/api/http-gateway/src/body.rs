//! Response bodies: either buffered in memory, or streamed (events, files or JSON Lines) as the socket accepts data.

use crate::events::stream::EventStream;
use actix_http::body::{BodySize, MessageBody};
use bytes::Bytes;
use rollcall_contracts::StreamTruncated;
use std::{
    pin::Pin,
    task::{Context, Poll},
};
use tokio::sync::mpsc;

pub enum Body {
    Buffered(Bytes),
    Events(Box<EventStream>),
    /// An error in the stream aborts the connection, so the client cannot mistake a truncated file for a complete one.
    File(mpsc::Receiver<Result<Bytes, StreamTruncated>>),
}

impl MessageBody for Body {
    type Error = StreamTruncated;

    fn size(&self) -> BodySize {
        match self {
            Body::Buffered(bytes) => bytes.size(),
            Body::Events(_) | Body::File(_) => BodySize::Stream,
        }
    }

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, StreamTruncated>>> {
        match self.get_mut() {
            Body::Buffered(bytes) => {
                Pin::new(bytes).poll_next(context).map(|piece| piece.map(|bytes| bytes.map_err(|never| match never {})))
            }
            Body::Events(events) => events.poll_chunk(context).map(|chunk| chunk.map(Ok)),
            Body::File(pieces) => pieces.poll_recv(context),
        }
    }

    fn try_into_bytes(self) -> Result<Bytes, Self> {
        match self {
            Body::Buffered(bytes) => Ok(bytes),
            Body::Events(_) | Body::File(_) => Err(self),
        }
    }
}
