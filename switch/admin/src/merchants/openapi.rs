//! The OpenAPI descriptions of the merchant and store routes.

use crate::api::*;
use crate::config::merchants::MerchantSpec;
use crate::openapi::shapes::ShopResponse;
use crate::openapi::{LIMIT, Operation, PART_QUERY, get, post};

pub(crate) fn merchants() -> Vec<Operation> {
    let put = "only_if_absent:boolean? replace:boolean?";
    vec![
        get::<MerchantInUse>("/v1/merchant", "Get a merchant").query("mch"),
        get::<MerchantPage>("/v1/merchants", "List merchants")
            .query("q? exact:boolean? status? after?")
            .query(LIMIT),
        post::<NamesRequest, MerchantNames>("/v1/merchants/names", "Get merchants' names"),
        post::<CreateRequest, MerchantCreated>("/v1/merchant/create", "Onboard a merchant"),
        post::<TrialRequest, Vec<ChannelTrial>>(
            "/v1/account/try",
            "Test an account at its wallet, as an operator or from the site's host",
        ),
        post::<MerchantSpec, Done>("/v1/merchant", "Create or change a merchant").query(put),
        post::<MerchantsRequest, Vec<EntryResponse>>(
            "/v1/merchants",
            "Create or change several merchants",
        )
        .query(put),
        post::<NameRequest, Done>("/v1/merchant/name", "Rename a merchant"),
        post::<H5Request, Done>("/v1/merchant/h5", "Turn the checkout's H5 payments on or off"),
        post::<SuspendRequest, Done>("/v1/merchant/suspend", "Suspend or resume a merchant"),
        post::<LimitRequest, LimitDone>("/v1/limit", "Change a merchant's limits"),
        get::<Vec<LimitedMerchant>>("/v1/limit/hits", "List merchants that keep hitting a limit"),
        get::<Vec<TokenView>>("/v1/merchant/tokens", "List API tokens").query("mch"),
        post::<TokenRequest, TokenCreated>("/v1/merchant/token/create", "Create an API token"),
        post::<RevokeRequest, Done>("/v1/merchant/token/revoke", "Revoke an API token"),
        get::<MerchantPortalLink>("/v1/merchant/portal-link", "Get a portal link's expiry")
            .query("mch"),
        post::<PortalLinkRequest, PortalLinkIssued>(
            "/v1/merchant/portal-link/create",
            "Create a portal link",
        ),
        post::<PortalLinkRequest, PortalLinkIssued>(
            "/v1/merchant/portal-link/reset",
            "Replace a portal link",
        ),
        post::<PortalLinkOfRequest, Done>(
            "/v1/merchant/portal-link/remove",
            "Remove a portal link",
        ),
        post::<ShopCommand, ShopResponse>("/v1/shops/{mch_id}", "Relay a merchant's command"),
        get::<AgreementView>("/v1/merchant/agreement", "Query an agreement at its wallet")
            .query("mch sign_scene out_trade_no? signing_id? account?"),
        post::<StaffAgreementRequest, AgreementView>(
            "/v1/merchant/agreement/cancel",
            "Cancel an agreement",
        ),
        get::<Vec<CollectionCode>>("/v1/merchant/codes", "List collection codes").query("mch"),
        get::<Poster>("/v1/merchant/code/poster", "Get a collection code for printing")
            .query("mch id"),
        post::<CreateLinkRequest, LinkCreated>("/v1/merchant/link/create", "Create a payment link"),
        post::<CreateCodeRequest, CodeCreated>(
            "/v1/merchant/code/create",
            "Create a collection code",
        ),
        post::<ResetCodeRequest, CodeCreated>(
            "/v1/merchant/code/reset",
            "Replace a collection code",
        ),
        post::<RevokeCodeRequest, Done>("/v1/merchant/code/revoke", "Revoke a collection code"),
        get::<WebhookView>("/v1/merchant/webhook", "Get a webhook and its delivery attempts")
            .query("mch"),
        post::<WebhookSetRequest, WebhookChanged>("/v1/merchant/webhook/set", "Set a webhook"),
        post::<WebhookOfRequest, WebhookChanged>(
            "/v1/merchant/webhook/rotate",
            "Rotate a webhook's secret",
        ),
        post::<WebhookOfRequest, WebhookChanged>("/v1/merchant/webhook/remove", "Remove a webhook"),
        post::<AccountRequest, AccountChanged>("/v1/account", "Assign a receiving account"),
        post::<AccountRequest, AccountChanged>(
            "/v1/account/propose",
            "Propose or confirm an account",
        )
        .query("approve:boolean?")
        .by_two_operators(),
        get::<Vec<AccountProposal>>("/v1/account/proposals", "List a merchant's proposed accounts")
            .query("mch expired:boolean?"),
        get::<ClusterList<AccountProposal>>(
            "/v1/cluster/proposed-accounts",
            "List proposed accounts",
        )
        .query(LIMIT),
        get::<Vec<AccountProposal>>("/v1/proposed-accounts", "List proposed accounts at this site")
            .query(PART_QUERY),
        post::<RejectAccountRequest, Done>("/v1/account/reject", "Reject a proposed account"),
        get::<AccountKeys>("/v1/account/keys", "Get the state of an account's keys")
            .query("service account"),
        get::<Vec<AccountKeys>>("/v1/account/keys/waiting", "List proposed and pending keys")
            .query(LIMIT),
        post::<PutKeysRequest, KeysChanged>("/v1/account/keys", "Store an account's keys")
            .by_two_operators(),
        post::<KeysRequest, KeysChanged>("/v1/account/keys/remove", "Remove an account's keys")
            .by_two_operators(),
        post::<KeysRequest, KeysChanged>("/v1/account/keys/approve", "Approve a change of keys"),
        post::<KeysRequest, KeysChanged>("/v1/account/keys/discard", "Discard unused keys"),
        get::<Vec<AccountEffect>>("/v1/account/effects", "Preview a change of account")
            .query("mch? shard:integer? service account?"),
        get::<Vec<String>>("/v1/account/known", "List all current and former accounts"),
        get::<Vec<String>>("/v1/account/holders", "List up to 10 merchants that have an account")
            .query("service account"),
        post::<AddReceiverRequest, Approval>(
            "/v1/merchant/receiver/add",
            "Add a profit-sharing receiver",
        )
        .by_two_operators(),
        post::<RemoveReceiverRequest, Done>(
            "/v1/merchant/receiver/remove",
            "Remove a profit-sharing receiver",
        ),
        get::<RiskReport>("/v1/risk", "List risk findings")
            .query("mch? cards:boolean?")
            .query(LIMIT),
        get::<RiskStatus>("/v1/risk/rules", "Compare the sites' risk rules"),
        get::<Policy>("/v1/policy", "Get the approval policy").tag("Staff"),
        post::<Policy, Approval>("/v1/policy", "Set the approval policy")
            .by_two_operators()
            .tag("Staff"),
        get::<Vec<WrappedGrant>>("/v1/account/grants", "List a merchant's encrypted seller tokens")
            .query("mch")
            .tag("Bills"),
    ]
}

pub(crate) fn stores() -> Vec<Operation> {
    vec![
        get::<Vec<FoundStore>>("/v1/merchants/stores", "Find stores by part of their name")
            .query("q")
            .query(LIMIT),
        get::<Vec<MerchantStore>>("/v1/merchant/stores", "List stores").query("mch"),
        post::<StoreRequest, StorePage>("/v1/merchant/store/create", "Create a store"),
        post::<StoreRequest, StorePage>("/v1/merchant/store/reset", "Replace a store's URL"),
        post::<StoreRequest, Done>("/v1/merchant/store/remove", "Remove a store"),
    ]
}
