//! Looks up the provider's ID of a charge, for a refund whose record lacks it.

use super::http::Link;
use super::queue::Job;
use super::transport::Sent;
use crate::channel::{Call, HttpRequest, ServiceReply};
use crate::engine::input::Operation;
use protocol::channel::{ChannelStatus, kind};
use std::rc::Rc;
use std::sync::Arc;

impl Link {
    /// The request for a refund, after [`Call::QueryFirst`]; `None` if it must be retried later.
    /// The query counts against the refund's deadline, so a deposed leader still stops in time.
    pub(super) async fn refund_after_query(
        self: &Rc<Self>,
        job: &Job,
        fallback: HttpRequest,
        nonce: [u8; 16],
    ) -> Option<HttpRequest> {
        let charge = self.query_charge(job, nonce).await?;
        if charge.status != ChannelStatus::Success {
            return (!charge.failed && !charge.slow).then_some(fallback);
        }
        let mut send = job.send.clone();
        Arc::make_mut(send.service.as_mut()?).channel_ref = charge.channel_ref;
        match self.sign(&self.adapter(), &job.step(send), nonce).await?.ok()? {
            Call::Send(request) | Call::QueryFirst(request) => Some(request),
            Call::Reply(_) | Call::SendAs(..) => None,
        }
    }

    async fn query_charge(self: &Rc<Self>, refund: &Job, nonce: [u8; 16]) -> Option<ServiceReply> {
        let mut send = refund.send.clone();
        let service = Arc::make_mut(send.service.as_mut()?);
        (service.begun_ms, send.request.amount) = (service.charge_begun_ms, service.total);
        (send.request.kind, send.request.refund_no) = (kind::QUERY, None);
        send.operation.operation = Operation::Query;
        let (adapter, query) = (self.adapter(), refund.step(send));
        let Ok(Call::Send(request)) = self.sign(&adapter, &query, nonce).await? else {
            return None;
        };
        let Sent::Answered(answer, _) = self.send(&request, &query).await else {
            return None;
        };
        self.verify(adapter, &query, answer, nonce).await.map(|(reply, _)| reply)
    }
}
