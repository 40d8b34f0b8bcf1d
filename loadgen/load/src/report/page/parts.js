// What the pages of different results share.

/** What begins so many milliseconds behind a fault is its doing. */
const TAKEOVER_MS = 400;
/** Shards drawn, and violations listed, at most. */
const [ROWS_MAX, VIOLATIONS_MAX] = [36, 50];

/** The JSON keeps the released name for failed sales. @param {Json} one */
const goalLabel = (one) => String(one.goal ?? one.target).replace(/^payments lost/, "failed sales");

/** The verdict that also ends the command's text. @param {{passed: boolean?, headline: string, lines: string[]}} of */
function conclusion({ passed, headline, lines }) {
  const grade = passed == null ? "open" : passed ? "good" : "bad";
  return h("ul.badges", h(`li.badge.${grade}`, h("span.sign", SIGNS[grade]),
    h("div", h("span.subject", "Verdict"), h("strong", headline), lines.map((line) => h("div", line)))));
}

/** @param {Json} one */
const goalWord = ({ met, waived, target, measured }) =>
  (met ? "met" : waived ? "waived" : target && /^no data/.test(measured) ? "unknown" : "missed");

/** Goals or targets in a word. @param {string} subject @param {Json[]} all @returns {Badge} */
function goalsBadge(subject, all = []) {
  const [first, ...more] = all.filter(({ met }) => !met);
  if (!first) return { grade: all.length ? "good" : "open", subject,
    verdict: all.length ? `all ${all.length} met` : "none set", detail: "" };
  const detail = `${goalLabel(first)}, measured ${first.measured}`;
  const word = more.every((one) => goalWord(one) === goalWord(first)) ? goalWord(first) : "not met";
  const verdict = `${more.length + 1} of ${all.length} ${word}`;
  return { grade: word === "waived" ? "open" : "bad", subject, verdict, detail };
}

/** @param {string} head @param {Json[]} [all] */
const goals = (head, all) => (all?.length ? table("", ["", head, "measured"], all.map((one) =>
  [graded(one.met ? "good" : one.waived ? "open" : "bad", goalWord(one)), goalLabel(one), number(one.measured)]))
  : null);

/** @param {Json} audit @returns {Badge} */
function auditBadge(audit) {
  const subject = "Audit";
  if (!audit) return { grade: "open", subject, verdict: "not audited", detail: "not part of this run" };
  const [found, payments] = [audit.violation_count, audit.checked?.payments];
  const verdict = found ? `${count(found)} violation${found > 1 ? "s" : ""}` : payments ? "clean" : "no data";
  return { grade: !found && payments ? "good" : "bad", subject, verdict,
    detail: `${count(payments)} payments checked` };
}

/** @param {Json} audit @returns {Chapter} */
function auditChapter(audit) {
  const figures = (caption, head, of) => (sum(of) ? table(caption, ["", head], Object.entries(of)
    .filter(([, value]) => typeof value === "number").map(([name, value]) =>
      [name.replaceAll("_", " "), number(count(value))])) : null);
  return ["Audit", ...(audit ? [
    h("p", "The audit checks that the responses to gateways, the provider's ledger and every site's log " +
      "agree, and that no money was lost or moved twice."),
    audit.violations?.length ? table(`Violations: ${audit.violation_count} in total.`,
      ["rule", "what is wrong", "payment"],
      audit.violations.slice(0,
        VIOLATIONS_MAX).map((one) => [graded("bad", `rule ${one.invariant}`), one.detail, one.payment])) : null,
    figures("Checked", "count", audit.checked),
    figures("Totals in the log and at the provider, in minor units", "amount", audit.sums)] : [])];
}

/**
 * Whether failures are too many is for a goal to say.
 * @param {number} failed
 * @param {unknown} any
 * @param {string} detail
 * @param {Json} [states] what the answers said
 * @returns {Badge}
 */
function failuresBadge(failed, any, detail, states) {
  return { grade: any && !failed ? "good" : "open", subject: "Requests",
    verdict: !any ? "no data" : failed ? `${count(failed)} failed` : "all answered",
    detail: sum(states) ? `${detail}; ${count(states.FAILED)} declined` : detail };
}

/** What the answers said of the money. @param {Json} states */
const outcomes = (states) => codes("First responses by payment state. FAILED is a decline, or a payment " +
  "that reached no provider.", states, "state");

/**
 * Machine, versions, what the host took away, and the command.
 * @param {Json} of
 * @param {Json} [host]
 * @returns {Chapter}
 */
function originOf(of, host) {
  const { cpu, cores, memory_mib: memory, kernel, system } = of.machine ?? {};
  const { cpus, steal_percent: steal, stalls, wake_up_us: idle } = host ?? {};
  const rows = [["Processor", cpu], ["Cores", cores], ["Memory", memory && `${(memory / 1024).toFixed(1)} GiB`],
    ["Kernel", kernel],
    ["System", system], ["payswitch", of.payswitch], ["loadgen", of.version], ["Seed", String(of.seed ?? 0)],
    ["CPU steal",
      host && (steal == null ? "not known" : `${steal.toFixed(1)} % of ${cpus} processors' time`)],
    ["Stalls of the pacing thread", host && (stalls ? `${stalls.over_1ms} over 1 ms, ${stalls.over_5ms} over 5 ms, ` +
      `${stalls.over_10ms} over 10 ms, worst ${time(stalls.worst_us)}` : "not known")],
    ["Idle processors", idle != null && (idle ? `asked to wake up within ${idle} us` : "asked to stay awake")]];
  return ["Machine and command",
    table("", ["", ""], rows.flatMap(([name, value]) => (value ? [[name, String(value)]] : []))),
    of.command ? [h("p", "To repeat it:"), h("pre", h("code", of.command))] : null];
}

/**
 * Latency by percentile, the axis stretched towards the slowest.
 * @param {[string, string, Json, number[]?][]} all label, colour, points and dashes of each
 * @param {string} about
 */
function distribution(all, about) {
  const curves = all.filter(([, , points]) => points?.length);
  if (!curves.length) return null;
  const place = (share) => -Math.log10(Math.max(1 - share, 1e-9));
  const [x, ...values] = joined(curves.map(([, , points]) =>
    [points.map(([share]) => place(share)), points.map(([, us]) => us)]));
  const never = curves.flatMap(([, , points]) => points.filter(([, us]) => us == null).slice(0, 1));
  return figure({
    title: "Latency distribution",
    caption: "Latency by percentile. The horizontal axis is " +
      `logarithmic, to show the slowest requests. ${about}`,
    x,
    lines: curves.map(([label, name, , dash], at) => ({ label, colour: name, dash, values: values[at] })),
    text: time,
    place: (at) => `${+(100 - 100 * 10 ** -at).toPrecision(Math.max(3, Math.ceil(at + 1)))} %`,
    places: [0, 0.5, 0.9, 0.99, 0.999, 0.9999, 0.99999, 0.999999, 0.9999999].map(place),
    log: true,
    spans: never.map(([share]) =>
      ({ from: place(share), text: "from here on: failed requests", colour: "bad" })),
  });
}

/** The timeline, if it can be drawn. @param {Json} of */
const timelineOf = ({ timeline: of }) => (of?.interval_ms >= 1 && of.ok?.length &&
  ["planned", "in_flight", "p99_us"].every((name) => of[name]?.length === of.ok.length) ? of : null);
/** When its intervals begin, seconds. @param {Json} of */
const beginnings = (of) => of.ok.map((_, at) => at * of.interval_ms / 1e3);
/** Of each interval over all names. @param {Json} columns @param {number} at */
const across = (columns, at) => Object.values(columns).reduce((all, column) => all + column[at], 0);

/**
 * Lines upon each other, the highest first: each covers what is below it.
 * @param {Json} columns
 * @param {number} first colour
 * @param {(value: number, at: number) => number} each
 * @param {string} [prefix] of the names
 * @returns {Line[]}
 */
function stacked(columns, first, each, prefix = "") {
  let below = [];
  return Object.entries(columns).map(([name, values], nth) => {
    const own = values.map(each);
    below = own.map((value, at) => value + (below[at] ?? 0));
    return { label: prefix + name, colour: `c${(nth + first) % 8 + 1}`, values: below, own, fill: "e0", width: 0.6 };
  }).reverse();
}

/**
 * Figures over time by chapter.
 * @param {Json} line the timeline
 * @param {Json} of the run or repetition that it belongs to
 */
function story(line, { warmup_s: warmup, marks = [], windows = [], leaders_before: leaders = [] }) {
  const [x, seconds, lost] = [beginnings(line), line.interval_ms / 1e3, sum(line.failed)];
  const rate = (value) => value / seconds;
  const spans = [...(warmup ? [{ from: 0, until: warmup, colour: "line" }] : []), ...marks.map((mark) =>
    ({ from: mark.at_ms / 1e3, until: (mark.until_ms ?? mark.at_ms) / 1e3, text: mark.text, colour: "fault" }))];
  const shades = (marks.length ? " Shaded: from the fault to its repair." : "") +
    (warmup ? " Grey: warm-up, left out of the totals." : "");
  /**
   * @param {string} title
   * @param {string} caption
   * @param {(value: number) => string} text
   * @param {Line[]} lines
   * @param {boolean} [log]
   */
  const over = (title, caption, text, lines, log) =>
    figure({ title, caption: caption + shades, text, lines, log, x, spans });
  // The slowest first: it lies below the others.
  const latencies = [["slowest", "max"], ["p99", "p99"], ["p90", "p90"], ["p50", "p50"]];
  return {
    overTime: [
      marks.length ? table("", ["from", "until", "event"],
        marks.map((mark) => [number(millis(mark.at_ms)), number(millis(mark.until_ms)), mark.text])) : null,
      over("Throughput", `Requests per second in intervals of ${millis(line.interval_ms)}: planned by the generator, ` +
        "and accepted, by time of first response. A dip followed by a peak is a backlog that was cleared; " +
        "a dip without one is lost work.", compact,
      [{ label: "accepted", colour: "c1", values: line.ok.map(rate), fill: "29" },
        { label: "planned", colour: "line", values: line.planned.map(rate), dash: [5, 4], width: 1 },
        ...(lost ? [{ label: "failed, by planned time", colour: "bad",
          values: x.map((_, at) => rate(across(line.failed, at))) }] : [])]),
      over("Latency from the planned time",
        "To the first response. Requests are grouped by planned send time, so the delay " +
        `caused by a stall is counted for every request behind it.${lost ? ` ${count(lost)} requests were rejected, ` +
        "unanswered or not sent: where a percentile falls on them, its line has a gap." : ""}`, time,
        latencies.map(([label, key]) => ({ label, colour: `p${key.replace("p", "")}`, values: line[`${key}_us`] })),
        true),
    ],
    sites: [
      Object.keys(line.by_site ?? {}).length > 1
        ? over("Responses by site", "Each site's share of the responses. When a site " +
        "fails, the others take over its share until its shards return.", percent,
        stacked(line.by_site, 0, (value, at) => value / (across(line.by_site, at) || 1), "site ")) : null,
      ...unavailability(windows, leaders, marks[0], x.length * seconds, spans, shades),
    ],
    failures: lost ? over("Failures by code",
      "Requests that were rejected, unanswered or not sent, by the time for which they " +
      "were planned.", compact, stacked(line.failed, 4, rate))
      : h("p", "No request was rejected or unanswered."),
    generator: h("div.pair",
      over("In flight", "Peak number of requests awaiting a response, and waiting to be sent.", compact,
        [{ label: "in flight", colour: "c1", values: line.in_flight },
          { label: "waiting to be sent", colour: "c5", values: line.waiting }]),
      over("Send delay of the generator",
        "How long after its planned time a request was ready to send. The generator causes this delay, " +
        "not the switch.", time, [{ label: "longest", colour: "pmax", values: line.late_max_us },
          { label: "p99", colour: "p99", values: line.late_p99_us }], true)),
  };
}

/**
 * When shards were unavailable, as a whole and around the first fault.
 * @param {Json[]} windows
 * @param {number[]} leaders
 * @param {Json} first
 * @param {number} end seconds
 * @param {Span[]} spans
 * @param {string} shades
 */
function unavailability(windows, leaders, first, end, spans, shades) {
  const lasting = windows.filter((one) => one.until_ms > one.from_ms);
  const leader = (shard) => leaders[shard] ?? 0;
  const shards = [...new Set(lasting.map((one) => one.shard))].sort((a, b) => leader(a) - leader(b) || a - b);
  const chart = (title, caption, from, until) => {
    const seen = lasting.filter((one) => one.until_ms / 1e3 >= from && one.from_ms / 1e3 <= until);
    const rows = shards.map((shard) => ({
      label: `shard ${shard}${leader(shard) ? `, site ${leader(shard)}` : ""}`,
      bars: seen.filter((one) => one.shard === shard),
    })).filter((row) => row.bars.length).slice(0, ROWS_MAX);
    return figure({ title, caption, x: [from, until], lines: [{ label: "", colour: "bad", values: [null, null] }],
      text: String, spans, rows });
  };
  const its = lasting.filter(({ from_ms: from }) => from >= first?.at_ms - 50 && from <= first?.at_ms + TAKEOVER_MS);
  const [from, until] = [first?.at_ms - 100,
    (most(its.map((one) => one.until_ms)) ?? Infinity) + 100].map((ms) => Math.max(ms, 0) / 1e3);
  return [
    shards.length ? chart("Unavailability by shard",
      "Each bar is a period in which a shard had requests but did not respond. " +
      "Labels show the leader before the fault. Pauses no longer than those before the fault, and " +
      `shards without a longer one, are left out.${shards.length > ROWS_MAX
        ? ` ${shards.length - ROWS_MAX} shards more are not shown.` : ""}${shades}`,
      0, end) : null,
    until - from < end / 2 ? chart("Failover in detail",
      "The same outages around the first fault: from the first request " +
      "that had to wait to the first response from the new leader.", from, until) : null,
  ];
}
