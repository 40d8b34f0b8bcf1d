//! The console says the same in both languages, once, and at the field that is at fault.

use tests::caller::barcode;
use tests::{Caller, Deployment, Provider};

use super::outages::console;

/// Makes the site report the state in `window.edit(status)`.
const EDITED_STATUS: &str = "(real => { window.fetch = async (path, options) => {
    const response = await real(path, options);
    if (!path.startsWith('/v1/live')) return response;
    const live = await response.json();
    window.edit(live.own.status);
    return Response.json(live);
} })(fetch.bind(window))";

/// The six alarms of a wallet's outage, at its two channels.
const OUTAGE: &str = "window.edit = status => status.alarms = ['code', 'order'].flatMap(channel =>
    ['ChannelDown', 'NotSent', 'ApprovalsFell'].map(name => ({
        name, severity: 'page', text: `${name} ${channel}`, since_ms: 1, command: 'true',
        detail: channel, labels: name == 'ApprovalsFell' ? { channel } : { channel, site: '1' },
    }))); 0";

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn an_outage_is_one_alarm_and_a_drain_is_named() {
    let deployment = Deployment::init(1);
    let (_channel, _switch) = (deployment.channel(&[]), deployment.serve());
    let mut page = console(&deployment);
    page.value("window.edit = status => Object.assign(status, { alarms: [], drained: [2] }); 0");
    page.value(EDITED_STATUS);
    page.shows("h1", "Site 2 is drained");
    page.value(OUTAGE);
    page.shows("h1", "ChannelDown code (since ");
    page.shows("h1", "Also at channel order.");
    assert_eq!(page.value("document.querySelectorAll('.troubles li').length"), 1);

    page.visit("sites");
    page.click("中文");
    page.shows("nav", "站点");
    page.value(OUTAGE);
    page.value(EDITED_STATUS);
    page.until("document.querySelector('.banner')?.innerText.includes('渠道 order')");
    assert_eq!(page.value("document.querySelector('.banner .aside').checkVisibility()"), true);
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn a_discount_and_a_fields_error_are_told_in_chinese() {
    let deployment = Deployment::init(1);
    let _others = deployment.channel(&[]);
    let wallet = deployment.wallet(Provider::WeChat, "");
    deployment.connect(&wallet, "code");
    deployment.route(["MICROPAY"], [2]);
    let (_switch, caller) = (deployment.serve_providers(), Caller::new(&deployment));
    deployment.assign("*", &wallet);
    let mut page = console(&deployment);
    // One payer in eight has a coupon for a tenth of the price.
    let discounted = (0..200).find(|&at| {
        let mut order = barcode(&Provider::WeChat.barcode(at));
        order["amount"] = 400_005.into();
        caller.pay(&format!("M000001/s{at}"), order)["payer_amount"] == 360_005
    });
    page.visit(&format!("payment?mch=M000001&out_trade_no=s{}", discounted.unwrap()));
    page.click("中文");
    page.shows(".lead", "支付 3,600.05");
    page.shows(".lead", "其余部分由优惠抵扣");

    let at = |name: &str| format!("[name={name}][aria-invalid] + .problem");
    page.visit("merchants");
    page.click("新建商户");
    page.click("下一步");
    page.shows(&at("name"), "此项必填");
    for (name, text) in [("name", "Tea"), ("merchant", "tea"), ("utc_offset", "东八区")] {
        page.fill(name, text);
    }
    page.click("下一步");
    page.shows(&at("utc_offset"), "+08:00");
    page.fill("utc_offset", "+08:00");
    assert_eq!(page.text(".problem"), "");
    page.click("下一步");
    page.click("确认新建");
    page.shows("dialog", "商户 tea 已创建");
    page.click("关闭");

    page.visit("merchant?mch=M000001");
    page.click("修改: 每分钟支付笔数");
    page.fill("value", "1");
    page.click("下一步");
    page.click("确认调整");
    page.shows("dialog > .told", "M000001 的“每分钟支付笔数”已调整为 1。");
    page.shows("dialog > .told", "请将突发请求数设为不超过 1。");
    page.click("关闭");

    page.visit("payments?kind=payment");
    page.fill("currency", "RMB");
    page.press("Enter");
    page.shows(&at("currency"), "RMB 不是有效币种");
    assert_eq!(page.errors, Vec::<String>::new());
}
