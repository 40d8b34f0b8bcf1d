//! The OpenAPI descriptions of the payment routes.

use crate::api::*;
use crate::openapi::{LIMIT, Operation, PART_QUERY, get, post};

const PAYMENT: &str = "mch out_trade_no";

pub(crate) fn payments() -> Vec<Operation> {
    vec![
        get::<Lookup>("/v1/lookup", "Find payments by any ID").query("q mch?"),
        get::<Vec<Hit>>("/v1/lookup/part", "Find payments at this site")
            .query("number mch?")
            .query(PART_QUERY),
        post::<RefundedRequest, RefundedAmounts>("/v1/payments/refunded", "Get refunded amounts"),
        get::<Explain>("/v1/story", "Get a payment's timeline").query(PAYMENT),
        get::<Explain>("/v1/explain", "Get a payment's timeline from its shard's leader")
            .query(PAYMENT),
        get::<Vec<StoryAttempt>>("/v1/attempts", "List a payment's attempts at this site")
            .query(PAYMENT),
        get::<Vec<ProviderResponse>>("/v1/answers", "List recent provider responses")
            .query(PAYMENT),
        post::<RefundRequest, Done>("/v1/refund", "Refund a payment"),
        post::<PaymentActionRequest, Done>("/v1/payment/close", "Close or void a payment"),
        post::<StaffCaptureRequest, Done>("/v1/payment/capture", "Capture an authorisation"),
        post::<PaymentActionRequest, Done>("/v1/payment/finish", "Finish profit sharing"),
        post::<ResendEventRequest, Done>(
            "/v1/payment/resend",
            "Resend an event, even if delivered",
        ),
        post::<ReturnedRequest, Approval>("/v1/returned", "Record an external refund")
            .by_two_operators(),
        get::<ClusterList<InDoubt>>("/v1/cluster/in-doubt", "List payments in doubt").query(LIMIT),
        get::<Vec<InDoubt>>("/v1/in-doubt", "List payments in doubt at this site")
            .query(PART_QUERY),
        post::<DecideRequest, Done>("/v1/decide", "Decide a payment in doubt").by_two_operators(),
        post::<DecideRequest, DecisionEffect>(
            "/v1/decide/check",
            "Validate a manual decision without applying it",
        ),
        post::<QueryChannelRequest, Done>("/v1/ask", "Query a channel's open payments now"),
        get::<ClusterList<GivenUpEvent>>(
            "/v1/cluster/events",
            "List events whose delivery was abandoned",
        )
        .query("mch?")
        .query(LIMIT),
        get::<Vec<GivenUpEvent>>("/v1/events", "List abandoned events at this site")
            .query("mch?")
            .query(PART_QUERY),
        post::<ResendRequest, Done>("/v1/events/resend", "Resend events"),
        post::<MerchantEventsRequest, Done>(
            "/v1/merchant/events",
            "Choose a merchant's optional events",
        )
        .tag("Merchants"),
        post::<StaffCloseLinkRequest, Done>("/v1/merchant/link/close", "Close a payment link")
            .tag("Merchants"),
    ]
}
