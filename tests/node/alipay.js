// alipay-sdk, Alipay's own client, at the simulated Alipay.
//
// Started by tests/it/alipay_clients.rs: its arguments are the folder of the test set and the
// service's address. Payers there pay at once.
'use strict';

const assert = require('node:assert/strict');
const { readFileSync } = require('node:fs');
const { createServer } = require('node:http');
const { join } = require('node:path');
const { AlipaySdk } = require('alipay-sdk');

const [folder, base] = process.argv.slice(2);
assert.match(base, /^https:\/\/127\.0\.0\.1:/);
const read = (name) => readFileSync(join(folder, 'channels', name), 'utf8');
const appIds = [...read('alipay.toml').matchAll(/app_id = "(\d+)"/g)].map((found) => found[1]);
// In place of the real service's addresses, which the client has built in.
const common = { gateway: `${base}/gateway.do`, endpoint: base, keyType: 'PKCS8', timeout: 30000 };
const clients = {
  key: new AlipaySdk({
    ...common,
    appId: appIds[0],
    privateKey: read('app_key.pem'),
    alipayPublicKey: read('alipay_pub.pem'),
  }),
  certificate: new AlipaySdk({
    ...common,
    appId: appIds[1],
    privateKey: read('app_cert_key.pem'),
    appCertContent: read('app_cert.pem'),
    alipayPublicCertContent: read('alipay_cert_1.pem'),
    alipayRootCertContent: read('alipay_root.pem'),
  }),
};

const ask = (it, method, bizContent, more) => (
  it.exec(`alipay.trade.${method}`, { bizContent, ...more }, { validateSign: true })
);
const status = async (it, outTradeNo) => (await ask(it, 'query', { outTradeNo })).tradeStatus;
const order = (outTradeNo, productCode) => (
  { outTradeNo, productCode, subject: '茶 100%+', totalAmount: '2.50' }
);

async function until(what, holds) {
  for (let n = 0; n < 600; n += 1) {
    if (await holds()) return;
    await new Promise((done) => { setTimeout(done, 50); });
  }
  throw new Error(`not within half a minute: ${what}`);
}

async function scansAndRefunds(it) {
  const code = { scene: 'bar_code', authCode: '28763443825664394' };
  const scanned = { ...order('till', 'FACE_TO_FACE_PAYMENT'), ...code };
  assert.equal((await ask(it, 'pay', scanned)).totalAmount, '2.50');
  const other = await ask(it, 'pay', { ...scanned, totalAmount: '2.51' });
  assert.equal(other.subCode, 'ACQ.CONTEXT_INCONSISTENT');
  const refund = { outTradeNo: 'till', outRequestNo: 'back' };
  assert.equal((await ask(it, 'refund', { ...refund, refundAmount: '2.5' })).fundChange, 'Y');
  await until('refunded', async () => (
    (await ask(it, 'fastpay.refund.query', refund)).refundStatus === 'REFUND_SUCCESS'
  ));
  assert.equal(await status(it, 'till'), 'TRADE_CLOSED');
}

async function shares(it) {
  const account = '2088000000000222';
  const relation = { outRequestNo: 'relation', receiverList: [{ type: 'userId', account }] };
  assert.equal((await ask(it, 'royalty.relation.bind', relation)).resultCode, 'SUCCESS');
  const { tradeNo } = await ask(it, 'pay', {
    ...order('shared', 'FACE_TO_FACE_PAYMENT'),
    scene: 'bar_code',
    authCode: '28763443825664395',
    extendParams: { royaltyFreeze: 'true' },
  });
  const settle = (outRequestNo, more) => until(outRequestNo, async () => (
    (await ask(it, 'order.settle', { tradeNo, outRequestNo, ...more })).tradeNo === tradeNo
  ));
  const to = { royaltyType: 'transfer', transInType: 'userId', transIn: account, amount: '0.50' };
  await settle('share', { royaltyParameters: [to] });
  const found = await ask(it, 'order.settle.query', { tradeNo, outRequestNo: 'share' });
  const details = found.royaltyDetailList.map((one) => [one.state, one.transIn, one.amount]);
  assert.deepEqual(details, [['SUCCESS', account, '0.50']]);
  await settle('finish', { extendParams: { royaltyFinish: 'true' } });
  assert.equal((await ask(it, 'royalty.relation.unbind', relation)).resultCode, 'SUCCESS');
}

async function orders(it, notifyUrl) {
  const shown = await ask(it, 'precreate', order('qr', 'QR_CODE_OFFLINE'), { notifyUrl });
  assert.match(shown.qrCode, /^https:\/\//);
  const bizContent = order('page', 'FAST_INSTANT_TRADE_PAY');
  const link = it.pageExecute('alipay.trade.page.pay', 'GET', { bizContent });
  assert.ok(link.startsWith(base));
  assert.match(await (await fetch(link)).text(), /Cashier/);
  const body = it.sdkExecute('alipay.trade.app.pay', {
    bizContent: order('app', 'QUICK_MSECURITY_PAY'),
  });
  assert.equal((await fetch(`${base}/payer/app`, { method: 'POST', body })).status, 204);
  for (const no of ['qr', 'page', 'app']) {
    await until('the payer has paid', async () => await status(it, no) === 'TRADE_SUCCESS');
  }
}

async function signsAndCancels(it, notifyUrl, told) {
  const agreement = (method, bizContent) => (
    it.exec(`alipay.user.agreement.${method}`, { bizContent }, { validateSign: true })
  );
  const key = { personalProductCode: 'CYCLE_PAY_AUTH_P', signScene: 'INDUSTRY|MOBILE', externalAgreementNo: 'a1' };
  const open = async (executeTime) => {
    const agreementSignParams = {
      ...key,
      productCode: 'GENERAL_WITHHOLDING',
      accessParams: { channel: 'ALIPAYAPP' },
      periodRuleParams: { periodType: 'MONTH', period: 1, executeTime, singleAmount: '30' },
    };
    const bizContent = { ...order('sign', 'QUICK_MSECURITY_PAY'), agreementSignParams };
    const body = it.sdkExecute('alipay.trade.app.pay', { bizContent, notifyUrl });
    return (await fetch(`${base}/payer/app`, { method: 'POST', body })).status;
  };
  assert.equal((await agreement('query', key)).subCode, 'USER_AGREEMENT_NOT_EXIST');
  assert.deepEqual([await open('2099-01-29'), await open('2099-01-28')], [409, 204]);
  await until('signed', async () => (await agreement('query', key)).status === 'NORMAL');
  const { agreementNo, nextDeductTime } = await agreement('query', key);
  assert.equal(nextDeductTime, '2099-01-28');
  const callback = () => told.find((form) => form.agreement_no === agreementNo);
  await until('the callback', callback);
  delete callback().alipay_cert_sn;
  assert.ok(it.checkNotifySignV2(callback()));
  const early = { ...order('early', 'GENERAL_WITHHOLDING'), agreementParams: { agreementNo } };
  assert.equal((await ask(it, 'pay', early)).subCode, 'ACQ.CYCLE_PAY_DATE_NOT_MATCH');
  assert.equal((await agreement('unsign', key)).subCode, 'INVALID_PARAMETER');
  assert.equal((await agreement('unsign', { agreementNo })).code, '10000');
  assert.equal((await agreement('query', key)).subCode, 'AGREEMENT_HAS_UNSIGNED');
}

async function main() {
  const told = [];
  const merchant = createServer((request, answer) => {
    const parts = [];
    request.on('data', (part) => parts.push(part)).on('end', () => {
      told.push(Object.fromEntries(new URLSearchParams(Buffer.concat(parts).toString())));
      answer.end('success');
    });
  });
  await new Promise((done) => { merchant.listen(0, '127.0.0.1', done); });
  // Each account has its own numbers, so both use the same.
  for (const it of Object.values(clients)) {
    await shares(it);
    await scansAndRefunds(it);
    await orders(it, `http://127.0.0.1:${merchant.address().port}/notice`);
    const notice = () => told.find((form) => form.app_id === it.config.appId);
    await until('the payment is told', notice);
    // The client leaves it to its caller to take out what is not signed.
    delete notice().alipay_cert_sn;
    assert.ok(it.checkNotifySignV2(notice()));
    assert.deepEqual([notice().out_trade_no, notice().total_amount], ['qr', '2.50']);
    await signsAndCancels(it, `http://127.0.0.1:${merchant.address().port}/notice`, told);
  }
  merchant.close();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
