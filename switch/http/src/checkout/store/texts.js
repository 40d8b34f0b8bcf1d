// Each text in English and Chinese.

const TEXTS = {
  title: ["Payments", "收款记录"],
  other_language: ["中文", "English"],
  live: ["Live", "实时"],
  today: ["Gross today", "今日交易总额"],
  since: ["Gross since {}", "{} 起交易总额"],
  gross_yesterday: ["Gross yesterday", "昨日交易总额"],
  gross_before: ["Gross the day before", "前一日交易总额"],
  spoken: ["Received {}", "收款 {}"],
  yuan: ["{} yuan", "{} 元"],
  spoken_test: ["Sound is on", "语音播报已开启"],
  one_payment: ["1 payment", "共 1 笔"],
  payments: ["{} payments", "共 {} 笔"],
  refunded: ["Refunded {}", "退款 {}"],
  net: ["Net of refunds {}", "退款后净额 {}"],
  received: ["Payment received", "收款成功"],
  latest: ["Latest payment", "最近一笔"],
  seconds_ago: ["{} s ago", "{} 秒前"],
  minutes_ago: ["{} min ago", "{} 分钟前"],
  yesterday: ["{} yesterday", "昨天 {}"],
  waiting: ["Waiting for a payment", "等待收款"],
  waiting_help: ["Each new payment appears here.", "顾客付款后会自动显示在这里。"],
  entries: ["Recent activity", "最近明细"],
  refund: ["Refund", "退款"],
  id: ["ID", "平台交易号"],
  wallet_id: ["Wallet ID", "支付机构交易号"],
  sound_off: ["Turn on sound", "开启收款提示音"],
  sound_on: ["Sound is on. Tap to mute", "提示音已开启，点击关闭"],
  keep_awake: ["Keep this page open and the screen on.", "请停留在本页，并保持屏幕常亮。"],
  private: ["For staff only. Do not share this page.", "本页仅供店员使用，请勿转发。"],
  connecting: ["Connecting…", "正在连接…"],
  connecting_help: ["This takes a few seconds.", "请稍候几秒。"],
  loading: ["Loading earlier payments…", "正在加载此前的收款…"],
  loading_help: ["New payments already appear.", "新的收款会照常显示。"],
  incomplete: ["Some payments may be missing", "部分记录可能缺失"],
  incomplete_help: ["Ask your manager for today's total.", "今日合计请向管理员查询。"],
  stale: ["Not up to date", "收款信息已停止更新"],
  stale_help: [
    "New payments may not appear. Check your connection, and do not ask anyone to pay again. Reconnecting…",
    "新的收款可能无法显示。请检查网络，勿让顾客重复付款。正在重新连接…",
  ],
  suspended: ["Payments are paused", "已暂停收款"],
  suspended_help: ["Customers cannot pay, because the merchant is suspended. Tell your manager.", "商户已被暂停收款，顾客无法付款。请联系管理员。"],
  updated: ["Last update: {}", "最后更新：{}"],
  revoked: ["This page is no longer valid", "店员码已失效"],
  revoked_help: ["Ask your manager for the store's new private QR code.", "请向管理员索取新的店员码。"],
};

/** The fragment keeps the choice across reloads and in bookmarks. */
const is_chinese = () => (/^#(zh|en)$/.test(location.hash) ? location.hash.slice(1) : navigator.language).startsWith("zh");

/** @param {keyof typeof TEXTS} key @param {string | number} value */
const text = (key, value = "") => TEXTS[key][Number(is_chinese())].replace("{}", `${value}`);
