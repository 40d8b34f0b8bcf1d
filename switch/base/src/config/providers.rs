//! `[[channels]]` entries that use an adapter: the built-in support for one provider's API.
//!
//! Such an entry names a product, whose contract is built into the program, and a keys file. This
//! module fills in the keys of native channels, so that both kinds share one section type.

use crate::channel::{Product, iso8583, kinds, product, products_of, qfpay, wechatpay};
use toml::{Table, Value};

const NATIVE_KEYS: [&str; 12] = [
    "simulated",
    "details",
    "hashed_refund_numbers",
    "address",
    "server_name",
    "cert",
    "key",
    "idempotent_pay",
    "queryable",
    "reversible",
    "fence_on_cancel",
    "max_msg_life_ms",
];
const ADAPTER_KEYS: [&str; 3] = ["product", "keys", "access"];

/// The domains of Alipay's and UnionPay's sandboxes. The other providers publish none.
const SANDBOXES: [&str; 2] = [".alipaydev.com", ".test.95516.com"];

/// The minimum and maximum of the default `connections`. The limit on open files decides.
const POOL_SIZE: (u16, u16) = (256, 2_048);

/// Added to a wallet's default `reply_timeout_ms`: a degraded wallet is slow for all payers.
pub(super) const WALLET_GRACE_MS: u64 = 10_000;

/// WeChat Pay allows 150 recurring charges a second. A throttled one stays in doubt for 36 hours.
const RECURRING_PER_SECOND: i64 = 100;

/// Whether a wallet makes the product's payments, directly or behind an aggregator.
pub(super) fn reaches_wallets(product: &Product) -> bool {
    product.provider().is_some_and(|it| it.brand.is_some())
}

pub(super) fn is_wallet(product: &Product) -> bool {
    product.provider().and_then(|it| it.brand.as_ref()).is_some_and(|it| it.wallet.is_some())
}

/// Whether a host is a provider's sandbox, whose test money would be reported as paid.
pub(super) fn is_sandbox(host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    SANDBOXES.iter().any(|domain| host.ends_with(domain))
}

/// Sizes the pools of channels without `connections`. Together they get a quarter of the open
/// files, so that storage and listeners keep the rest.
pub(super) fn size_pools(channels: &mut [super::ChannelSection], open_files: u64) {
    let pools = Vec::from_iter(channels.iter_mut().filter(|it| it.has_default_pool));
    let each =
        (open_files / 4 / pools.len().max(1) as u64).clamp(POOL_SIZE.0.into(), POOL_SIZE.1.into());
    pools.into_iter().for_each(|channel| channel.connections = each as u16);
}

/// Fills in the defaults of an adapter's entry. Other entries stay unchanged.
///
/// # Errors
/// A key is forbidden, missing or invalid.
pub(super) fn complete(entry: &mut Table) -> Result<(), String> {
    let text = |key: &str| entry.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let (kind, name) = (text("kind"), text("product"));
    let first_set =
        |keys: &[&'static str]| keys.iter().copied().find(|key| entry.contains_key(*key));
    if !kinds().any(|known| known == kind) {
        if kind != "native" && entry.contains_key("kind") {
            let kinds: String = kinds().map(|kind| format!(", `{kind}`")).collect();
            return Err(format!("unknown variant `{kind}`, expected one of `native`{kinds}"));
        }
        return first_set(&ADAPTER_KEYS)
            .or_else(|| first_set(&["refund_plan_ms", "proxy", "account_set"]))
            .map_or(Ok(()), |key| Err(format!("{key}: not allowed for kind {kind:?}")));
    }
    let has_choice =
        product_for(&kind, &name, true).is_some() && product_for(&kind, &name, false).is_some();
    let is_v2 = product(&kind, &name) == Some(&wechatpay::BARCODE_V2);
    let is_settable = |key: &str| {
        has_choice && key == "reversible"
            || is_v2 && key == "max_msg_life_ms"
            || kind == iso8583::KIND && super::cards::SHARED_KEYS.contains(&key)
    };
    let mut fixed = NATIVE_KEYS.into_iter().filter(|key| !is_settable(key));
    if let Some(key) = fixed.find(|key| entry.contains_key(*key)) {
        return Err(format!("{key}: not allowed for kind {kind:?}, where `product` determines it"));
    }
    if let Some(key) = ADAPTER_KEYS.into_iter().find(|key| !entry.contains_key(*key)) {
        return Err(format!("missing key {key}, which kind {kind:?} needs"));
    }
    let chosen = entry.get("reversible").and_then(Value::as_bool);
    let chosen = chosen.and_then(|reversible| product_for(&kind, &name, reversible));
    let product = chosen.or_else(|| product(&kind, &name)).ok_or_else(|| {
        let mut names: Vec<_> = products_of(&kind).map(|it| it.name).collect();
        names.dedup();
        format!("product: {name:?}; allowed: {}", names.join(", "))
    })?;
    for (key, value) in defaults(product) {
        entry.entry(key).or_insert(value);
    }
    if *product == wechatpay::AGREEMENT {
        entry.entry("charges_per_second").or_insert(RECURRING_PER_SECOND.into());
    }
    if kind == qfpay::PROVIDER.kind {
        entry.entry("idle_probe_ms").or_insert(qfpay::IDLE_PROBE_MS.into());
    }
    if *product == qfpay::ORDER {
        entry.entry("wallet").or_insert(qfpay::DEFAULT_WALLET.into());
    }
    let is_unfenced = is_v2 || [&wechatpay::GLOBAL_BARCODE, &qfpay::BARCODE].contains(&product);
    if is_unfenced { complete_unfenced(entry, product) } else { Ok(()) }
}

/// Completes a barcode channel without a fence. It checks `max_msg_life_ms`, which sets the expiry
/// of API v2 charges: WeChat Pay leaves the minimum expiry unclear.
fn complete_unfenced(entry: &mut Table, product: &Product) -> Result<(), String> {
    let ms = |key: &str| entry.get(key).and_then(Value::as_integer);
    let (min, max) = (product.contract.max_msg_life_ms as i64, 900_000);
    let life_ms = ms("max_msg_life_ms").filter(|it| (min..=max).contains(it));
    let life_ms = life_ms.ok_or(format!("max_msg_life_ms: allowed: {min} to {max}"))?;
    // A reversal or "not found" takes twice `max_msg_life_ms` to become final.
    let alarm_ms = (2 * life_ms + 60_000).min(ms("manual_after_ms").unwrap_or(i64::MAX));
    entry.entry("in_doubt_alarm_ms").or_insert(alarm_ms.into());
    Ok(())
}

/// The product of an entry. A provider may list a product twice, with and without reversals. Then
/// the entry's `reversible` chooses, and the first is the default.
pub(super) fn product_for(kind: &str, name: &str, reversible: bool) -> Option<&'static Product> {
    products_of(kind)
        .find(|product| product.name == name && product.contract.reversible == reversible)
}

fn defaults(product: &Product) -> [(&'static str, Value); 16] {
    let contract = &product.contract;
    let plan = |steps: &[u64]| Value::Array(steps.iter().map(|ms| (*ms as i64).into()).collect());
    [
        // These are placeholders, because an adapter connects through `access`.
        ("address", "0.0.0.0:443".into()),
        ("server_name", "-".into()),
        ("cert", "".into()),
        ("key", "".into()),
        // An empty path selects the public root CAs.
        ("ca", "".into()),
        ("idempotent_pay", contract.idempotent.into()),
        ("queryable", contract.queryable.into()),
        ("reversible", contract.reversible.into()),
        ("fence_on_cancel", contract.fences.into()),
        ("max_msg_life_ms", (contract.max_msg_life_ms as i64).into()),
        // A request holds a connection until its response arrives, or for all of `reply_timeout_ms`
        // if it is lost. Connections are opened on demand.
        ("connections", i64::from(POOL_SIZE.0).into()),
        ("first_query_after_ms", (contract.query_plan_ms[0] as i64).into()),
        ("query_plan_ms", plan(contract.query_plan_ms)),
        ("payer_plan_ms", plan(contract.payer_plan_ms)),
        ("refund_plan_ms", plan(contract.refund_plan_ms)),
        ("reverse_after_ms", (contract.reverse_after_ms as i64).into()),
    ]
}
