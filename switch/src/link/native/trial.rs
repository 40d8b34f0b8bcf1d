//! Tests a native channel's connection for `payswitch try`.

use super::{BiStream, dial};
use crate::config::ChannelSection;
use crate::link::blocking::block_on;
use crate::lookup::Target;
use protocol::channel::{ChannelReply, ChannelRequest, ChannelStatus};
use protocol::frame::Splitter;
use std::error::Error;
use std::time::Duration;
use tokio::time::timeout;

const BUFFER_KIB: u32 = 64;
const CORRELATION: u64 = 1;

/// Connects, and returns the result of the query if the channel supports queries.
pub(crate) fn connect_and_query(
    channel: &ChannelSection,
    client: quinn::ClientConfig,
    query: &ChannelRequest,
    wait: Duration,
) -> Result<Option<Result<ChannelStatus, String>>, String> {
    block_on(async {
        let mut target = Target::new(channel.address.clone());
        let dialled =
            timeout(wait, dial(BUFFER_KIB, client, &mut target, &channel.server_name)).await;
        let (_connection, mut streams) =
            dialled.map_err(|_| format!("{}: no connection in time", channel.address))??;
        if !channel.queryable {
            return Ok(None);
        }
        let status = timeout(wait, exchange(&mut streams[0], query)).await;
        let status = status.unwrap_or_else(|_| Err("no response in time".into()));
        Ok(Some(status.map_err(|error| match error.source() {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        })))
    })
}

async fn exchange(
    (send, receive): &mut BiStream,
    query: &ChannelRequest,
) -> Result<ChannelStatus, Box<dyn Error>> {
    let (mut frame, mut splitter, mut reply) = (Vec::new(), Splitter::new(), None);
    query.encode_frame(CORRELATION, &mut frame);
    send.write_all(&frame).await?;
    let mut buffer = [0; 1024];
    while reply.is_none() {
        let count = receive.read(&mut buffer).await?.ok_or("the channel ended the stream")?;
        let split = splitter.push(&buffer[..count], |header, body| {
            if header.correlation == CORRELATION {
                reply = Some(ChannelReply::decode(header.kind, body).ok());
            }
        });
        split.map_err(|_| "the response is not a valid frame")?;
    }
    let reply = reply.flatten().filter(|it| it.charge_no == query.charge_no);
    Ok(reply.ok_or("the response is malformed, or about another charge")?.status)
}
