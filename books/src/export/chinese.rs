//! The export for a Chinese merchant's spreadsheet: words instead of codes, and yuan.

use super::spreadsheet_cell;
use crate::calendar::offset_text;
use crate::{BookRecord, Kind, Providers, State, Zone, rfc3339};
use protocol::code::{Method, Reason, Scene};
use protocol::money::Currency;

/// The headings after the two times. Other currencies have their own columns, so that the sum of a
/// column of yuan is always right. Spreadsheets refer to columns by position, so new ones go last.
const HEADINGS: &str = "类型,状态,门店名称,钱包,支付方式,币种,金额（元）,收支金额（元）,\
    外币金额,外币收支金额,原因,商户号,商户订单号,退款单号,平台交易号,支付机构交易号,退款原因,\
    分账接收方,标签,场景";

/// Writes the records, after the byte order mark and the headings if these are the `first`.
pub(super) fn csv(
    records: &[BookRecord],
    first: bool,
    zone: &Zone,
    providers: &Providers,
) -> Vec<u8> {
    let mut file = String::new();
    if first {
        let zone = zone
            .name()
            .map_or_else(|| format!("UTC{}", offset_text(zone.offset_min(0))), String::from);
        file = format!("\u{feff}完成时间（{zone}）,创建时间（{zone}）,{HEADINGS}\r\n");
    }
    for record in records {
        file += &cells(record, zone, providers).join(",");
        file += "\r\n";
    }
    file.into()
}

fn cells(record: &BookRecord, zone: &Zone, providers: &Providers) -> [String; 22] {
    let currency = record.currency;
    let (money, none) =
        ([record.amount, record.net].map(|it| decimal(currency, it)), <_>::default());
    let ([amount, net], [foreign_amount, foreign_net]) =
        if currency.as_str() == "CNY" { (money, none) } else { (none, money) };
    let tags = record.tags.as_ref();
    [
        if record.state.is_final() { time(record.at, zone) } else { String::new() },
        time(record.created_at, zone),
        kind(record.kind).into(),
        state(record.state).into(),
        text(tags.map_or(Some("（未知）".into()), |tags| tags.get("store"))),
        text(providers.of(record.channel, record.method).map(|it| &it.names[1])),
        method(record.method).into(),
        currency.to_string(),
        amount,
        net,
        foreign_amount,
        foreign_net,
        reason(record.reason).into(),
        text(Some(record.mch_id)),
        text(Some(record.out_trade_no)),
        text(record.out_refund_no),
        text(Some(record.transaction_id)),
        text(record.channel_ref),
        text(record.refund_reason.as_ref()),
        text(record.receiver.as_ref()),
        text(tags.map(|tags| tags.as_json()).filter(|json| *json != "{}")),
        scene(record.scene).into(),
    ]
}

fn text(value: Option<impl ToString>) -> String {
    value.map(|value| spreadsheet_cell(&value.to_string())).unwrap_or_default()
}

/// A local time as `2026-12-17 14:30:05`, which spreadsheets parse, unlike RFC 3339.
fn time(ms: u64, zone: &Zone) -> String {
    rfc3339(ms, zone.offset_min(ms))[..19].replace('T', " ")
}

/// Major units. If the currency's decimal places are unknown, it is text that no sum includes.
fn decimal(currency: Currency, minor: i64) -> String {
    match currency.exponent() {
        Some(_) => currency.decimal(minor).to_string(),
        None => format!("最小货币单位 {minor}"),
    }
}

fn kind(kind: Kind) -> &'static str {
    match kind {
        Kind::Payment => "支付",
        Kind::Refund => "退款",
        Kind::Reversal => "撤销",
        Kind::Orphan => "延迟扣款退回",
        Kind::Share => "分账",
        Kind::Finish => "完结分账",
    }
}

fn state(state: State) -> &'static str {
    match state {
        State::Paid => "已支付",
        State::Failed => "失败",
        State::Closed => "已关闭",
        State::Success => "成功",
        State::Processing => "处理中",
        State::WaitPayer => "待支付",
        State::Manual => "待人工处理",
    }
}

fn method(method: Method) -> &'static str {
    match method {
        Method::Wallet => "钱包",
        Method::Card => "银行卡",
        Method::Bank => "银行转账",
        Method::Micropay => "付款码支付",
        Method::QrCode => "扫码支付",
    }
}

fn scene(scene: Scene) -> &'static str {
    match scene {
        Scene::Pos => "门店收银",
        Scene::Web => "网页",
        Scene::App => "App",
        Scene::Unattended => "自助设备",
        Scene::Recurring => "周期扣款",
    }
}

fn reason(reason: Reason) -> &'static str {
    match reason {
        Reason::None => "",
        Reason::InsufficientFunds => "余额不足",
        Reason::ChannelRisk => "支付机构风控拦截",
        Reason::PayerInvalid => "付款凭证无效",
        Reason::ChannelDeclined => "支付机构拒绝",
        Reason::NotSent => "未送达支付机构",
        Reason::Cancelled => "已按请求取消",
        Reason::Expired => "已过期",
        Reason::Operator => "人工判定",
        Reason::Integrity => "支付机构返回的数据不符",
        Reason::BudgetSpent => "超时",
        Reason::CancelRefused => "无法撤销",
    }
}
