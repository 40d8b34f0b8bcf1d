//! The export for a merchant's spreadsheet: words instead of codes, and major units.
//!
//! Each pair of texts is in English and in Chinese, and `lang` is the index of one.

use super::spreadsheet_cell;
use crate::{BookRecord, Kind, Providers, State, Zone, local_time, offset_text};
use protocol::code::{Method, Reason, Scene};
use protocol::money::Currency;

/// The headings after the two times. Other currencies have their own columns, so that the sum of a
/// column of yuan is always right. Spreadsheets refer to columns by position, so new ones go last.
const HEADINGS: [&str; 2] = [
    "Kind,State,Store,Wallet,Method,Currency,Amount (CNY),Money in or out (CNY),\
     Amount (other currency),Money in or out (other currency),Reason,Merchant ID,Order ID,\
     Refund ID,Platform's ID,Wallet's ID,Refund reason,Receiver,Tags,Scene,Link ID",
    "类型,状态,门店名称,钱包,支付方式,币种,金额（元）,收支金额（元）,\
     外币金额,外币收支金额,原因,商户号,商户订单号,退款单号,平台交易号,支付机构交易号,退款原因,\
     分账接收方,标签,场景,支付链接单号",
];

/// Writes the records, after the byte order mark and the headings if these are the `first`.
pub(super) fn csv(
    records: &[BookRecord],
    first: bool,
    zone: &Zone,
    providers: &Providers,
    lang: usize,
) -> Vec<u8> {
    let mut file = String::new();
    if first {
        let zone = zone
            .name()
            .map_or_else(|| format!("UTC{}", offset_text(zone.offset_min(0))), String::from);
        let times = [
            format!("Finished ({zone}),Created ({zone})"),
            format!("完成时间（{zone}）,创建时间（{zone}）"),
        ];
        file = format!("\u{feff}{},{}\r\n", times[lang], HEADINGS[lang]);
    }
    for record in records {
        file += &cells(record, zone, providers, lang).join(",");
        file += "\r\n";
    }
    file.into()
}

fn cells(record: &BookRecord, zone: &Zone, providers: &Providers, lang: usize) -> [String; 23] {
    let currency = record.currency;
    let (money, none) =
        ([record.amount, record.net].map(|it| decimal(currency, it, lang)), <_>::default());
    let ([amount, net], [foreign_amount, foreign_net]) =
        if currency.as_str() == "CNY" { (money, none) } else { (none, money) };
    let (tags, unknown) = (record.tags.as_ref(), ["(unknown)", "（未知）"][lang]);
    [
        if record.state.is_final() { time(record.at, zone) } else { String::new() },
        time(record.created_at, zone),
        kind(record.kind)[lang].into(),
        state(record.state)[lang].into(),
        text(tags.map_or(Some(unknown.into()), |tags| tags.get("store"))),
        text(providers.of(record.channel, record.method).map(|it| &it.names[lang])),
        method(record.method)[lang].into(),
        currency.to_string(),
        amount,
        net,
        foreign_amount,
        foreign_net,
        reason(record.reason)[lang].into(),
        text(Some(record.mch_id)),
        text(Some(record.out_trade_no)),
        text(record.out_refund_no),
        text(Some(record.transaction_id)),
        text(record.channel_ref),
        text(record.refund_reason.as_ref()),
        text(record.receiver.as_ref()),
        text(tags.map(|tags| tags.as_json()).filter(|json| *json != "{}")),
        scene(record.scene)[lang].into(),
        text(link_id(record)),
    ]
}

/// The ID of the payment link whose try this is. The tags tell it from a merchant's own `ID*1`, and
/// from a purchase at a collection code, whose ID the merchant has never seen.
fn link_id(record: &BookRecord) -> Option<&str> {
    let (id, ordinal) = record.out_trade_no.as_str().rsplit_once('*')?;
    let tags = record.tags.as_ref();
    let is_link = tags.is_none_or(|it| it.get("checkout").is_some() && it.get("code").is_none());
    (is_link && matches!(ordinal.as_bytes(), [b'1'..=b'9'])).then_some(id)
}

fn text(value: Option<impl ToString>) -> String {
    value.map(|value| spreadsheet_cell(&value.to_string())).unwrap_or_default()
}

/// A local time as `2026-12-17 14:30:05`, which spreadsheets parse, unlike RFC 3339.
fn time(ms: u64, zone: &Zone) -> String {
    local_time(ms, zone.offset_min(ms)).strftime("%F %T").to_string()
}

/// Major units. If the currency's decimal places are unknown, it is text that no sum includes.
fn decimal(currency: Currency, minor: i64, lang: usize) -> String {
    match currency.exponent() {
        Some(_) => currency.decimal(minor).to_string(),
        None => format!("{} {minor}", ["minor units", "最小货币单位"][lang]),
    }
}

fn kind(kind: Kind) -> [&'static str; 2] {
    match kind {
        Kind::Payment => ["Payment", "支付"],
        Kind::Refund => ["Refund", "退款"],
        Kind::Reversal => ["Reversal", "撤销"],
        Kind::Orphan => ["Late charge returned", "延迟扣款退回"],
        Kind::Share => ["Profit share", "分账"],
        Kind::Finish => ["End of sharing", "完结分账"],
    }
}

fn state(state: State) -> [&'static str; 2] {
    match state {
        State::Paid => ["Paid", "已支付"],
        State::Failed => ["Failed", "失败"],
        State::Closed => ["Closed", "已关闭"],
        State::Success => ["Completed", "成功"],
        State::Processing => ["Processing", "处理中"],
        State::WaitPayer => ["Awaiting the customer", "待支付"],
        State::Manual => ["Being checked", "待人工处理"],
    }
}

fn method(method: Method) -> [&'static str; 2] {
    match method {
        Method::Wallet => ["Wallet", "钱包"],
        Method::Card => ["Bank card", "银行卡"],
        Method::Bank => ["Bank transfer", "银行转账"],
        Method::Micropay => ["Barcode", "付款码支付"],
        Method::QrCode => ["QR code", "扫码支付"],
    }
}

fn scene(scene: Scene) -> [&'static str; 2] {
    match scene {
        Scene::Pos => ["Point of sale", "门店收银"],
        Scene::Web => ["Web page", "网页"],
        Scene::App => ["App", "App"],
        Scene::Unattended => ["Unattended device", "自助设备"],
        Scene::Recurring => ["Recurring charge", "周期扣款"],
    }
}

fn reason(reason: Reason) -> [&'static str; 2] {
    match reason {
        Reason::None => ["", ""],
        Reason::InsufficientFunds => ["Insufficient funds", "余额不足"],
        Reason::ChannelRisk => ["Blocked by the provider's risk rules", "支付机构风控拦截"],
        Reason::PayerInvalid => ["Invalid payment code or account", "付款凭证无效"],
        Reason::ChannelDeclined => ["Declined by the provider", "支付机构拒绝"],
        Reason::NotSent => ["Not sent to the provider", "未送达支付机构"],
        Reason::Cancelled => ["Cancelled on request", "已按请求取消"],
        Reason::Expired => ["Expired", "已过期"],
        Reason::Operator => ["Decided by the platform", "人工判定"],
        Reason::Integrity => ["The provider's response did not match", "支付机构返回的数据不符"],
        Reason::BudgetSpent => ["Timed out", "超时"],
        Reason::CancelRefused => ["Could not be reversed", "无法撤销"],
    }
}
