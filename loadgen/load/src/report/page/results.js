// The pages of a run, a drill, several drills and a search.

/**
 * @typedef {{title: string, subtitle: string, badges: Badge[], tiles: string[][], chapters: Chapter[], origin: Json}}
 * Page
 */

/** Lateness of the generator beyond which windows are blurred, milliseconds. */
const LATE_MS = 20;
/** Repetitions that are listed. */
const REPETITIONS_MAX = 200;

/** @param {number} many @param {string} word */
const plural = (many, word) => `${count(many)} ${word}${many === 1 ? "" : "s"}`;
/** @param {Badge} badge */
const inWords = ({ verdict, detail }) => (detail ? `${verdict}: ${detail}` : verdict);

/** Latency of what was sent and not refused, where that is not everything. @param {Json} run */
const admitted = (run) => (run.refused || run.not_sent ? run.latency_admitted_us : null);
/** @param {Json} run */
const failedOf = ({ errors, refused = 0, unanswered = 0, not_sent: unsent = 0 }) =>
  errors ?? refused + unanswered + unsent;
/** What goals use. A saved result may have only first responses. @param {Json} run */
const outcomeLatency = (run) => run.outcome_latency_us ?? run.latency_us;
/** @param {Json} run */
const servedRate = (run) => run.served_rate ?? run.achieved_rate;
/** @param {Json} run */
const failedShare = (run) => {
  const planned = (run.sent ?? 0) + (run.not_sent ?? 0);
  return planned ? failedOf(run) / planned : null;
};

/** @param {Json} run @returns {Badge} */
function generatorBadge({ generator: { valid, reason, own_lateness_us: late } = /** @type {Json} */ ({}) }) {
  return { grade: valid ? "good" : "bad", subject: "Generator",
    verdict: reason ? "run is invalid" : valid ? "kept up" : "not known",
    detail: reason ?? (valid ? `send delay p99 ${time(late?.p99)}` : "") };
}

/** Absent from some results, such as those of drills. @param {Json} run @returns {Badge[]} */
function sustainedBadges({ sustained }) {
  if (!sustained) return [];
  const [subject, detail] = ["Rate", sustained.reason];
  if (sustained.verdict == null) return [{ grade: "open", subject, verdict: "not known to be sustained", detail }];
  return [sustained.verdict ? { grade: "good", subject, verdict: "sustained", detail }
    : { grade: "bad", subject, verdict: "not sustained", detail }];
}

/** @param {Json} run @returns {Chapter} */
function backlogChapter({ sustained }) {
  const row = ({ name, state, site, unit, peak, last }) => [name,
    graded(state === "kept_up" ? "good" : state === "behind" ? "bad" : "open", state.replace("_", " ")),
    number(count(site)), ...[peak, last].map((lag) => number(lag == null ? "–" : `${lag.toFixed(1)} ${unit}`))];
  return ["Background work",
    sustained?.backlogs?.length ? table("Each backlog at the site where it was worst.",
      ["work", "verdict", "site", "peak", "at the end"], sustained.backlogs.map(row)) : null,
    sustained?.memory_peak_bytes
      ? h("p", `A site used at most ${count(sustained.memory_peak_bytes / 1e6)} MB of memory.`) : null];
}

/** @param {Json} run @returns {Page} */
function runPage(run) {
  const [timeline, some, share, late] = [timelineOf(run), admitted(run), failedShare(run),
    run.generator?.own_lateness_us];
  const told = timeline && story(timeline, run);
  const sites = Object.keys(timeline?.by_site ?? {}).length;
  const longest = most((run.windows ?? []).map((window) => window.until_ms - window.from_ms));
  const rows = (name, of) => [[`${name}, from the planned time`, of.latency_us],
    ...(some && of.latency_admitted_us ? [[`${name}, admitted`, of.latency_admitted_us]] : []),
    [`${name}, raw`, of.latency_raw_us]];
  const operations = Object.entries(run.operations ?? {});
  /** @type {Badge} */
  const audit = run.tally && !run.audit ? { grade: "good", subject: "Tally", verdict: "charges and books agree",
    detail: `${count(run.tally.payments)} payments; the logs were not audited` } : auditBadge(run.audit);
  return {
    title: "payswitch under load",
    subtitle: [`${run.closed_loop ? "Closed loop, uncorrected" : `${count(run.offered_rate)} requests/s offered`} ` +
      `for ${compact(run.duration_s ?? 0)} s`, sites && `served by ${plural(sites, "site")}`,
    run.warmup_s && `the first ${compact(run.warmup_s)} s not measured`,
    run.interrupted && "interrupted"].filter(Boolean).join(", "),
    badges: [generatorBadge(run), ...sustainedBadges(run), goalsBadge("Goals", run.goals), audit,
      failuresBadge(failedOf(run), share != null,
      run.sales ? "sales and other requests"
        : `${count(run.refused)} rejected, ${count(run.unanswered)} unanswered, ${count(run.not_sent)} not sent`,
      run.sales ? { FAILED: run.sales.declined } : run.by_state)],
    tiles: [run.sales ? ["Completed sales", `${compact(run.completed_rate)}/s`, `${count(run.sales.completed)} in total`]
      : ["Accepted", `${compact(run.achieved_rate ?? 0)}/s`, `${count(run.ok)} in total`],
      ...[["Latency p50", "p50"], ["Latency p99", "p99"],
        ["Slowest", "max"]].map(([name, key]) => [name, time(percentile(outcomeLatency(run), key)),
        some ? `${time(percentile(some, key))} for admitted requests` : "from the planned time"]),
      ["Failed", share == null ? "–" : percent(share), "of all requests"],
      ...(longest == null ? [] : [["Longest outage", millis(longest), "of any shard"]])],
    chapters: [
      ["Over time", ...told?.overTime ?? []],
      ["Sites and shards", ...told?.sites ?? []],
      ["Failures and declines", codes("Rejected and failed sales.", run.sales?.causes, "cause"),
        told?.failures, outcomes(run.by_state),
        codes("Responses by code, during the measured period.", run.by_code),
        codes("Redirects, after which the request was retried " +
          `(${count(run.resent)} times in total).`, run.retried_by_code)],
      ["Latency", distribution([["to the outcome", "c5", run.distribution?.outcome],
        ["from the planned time", "c1", run.distribution?.planned],
        ["from the planned time, admitted", "c3", some && run.distribution?.admitted],
        ["raw: from the actual send time", "c2", run.distribution?.raw, [5, 4]]],
      "All lines but the outcome's end at the first response. Raw latency hides queueing time."),
      percentiles([...(run.sales ? [["all, to the outcome", run.outcome_latency_us]] : []),
        ...rows("all", run), ...operations.flatMap(([name, of]) => rows(name, of))]),
      operations.length > 1 ? table("Requests by operation. A deliberate conflict expects a rejection.",
        ["operation", "sent", "expected response"],
        operations.map(([name, of]) => [name, number(count(of.sent)), number(count(of.ok))])) : null],
      backlogChapter(run),
      ["The generator", told?.generator, h("p", `The generator used ${(run.cpu_s ?? 0).toFixed(2)} CPU seconds, ` +
        `${(run.cpu_us_per_request ?? 0).toFixed(2)} µs for each request. Its send delay: p50 ${time(late?.p50)}, ` +
        `p99 ${time(late?.p99)}, at most ${time(late?.max)}.`)],
      ["Goals", goals("goal", run.goals)], auditChapter(run.audit), originOf(run, run.host ?? {})],
    origin: run,
  };
}

/**
 * How long a shard was unavailable, milliseconds: infinite when it was asked for and never answered, nothing when
 * nobody asked.
 * @param {Json} shard
 */
const gap = (shard) => shard.ms ?? (shard.spacing_ms === null ? null : Infinity);
/** @param {Json} repetition */
const worst = ({ unavailability_ms: all = [] }) => most(all.map(gap));
/** Of values in any order, nothing without any. @param {Maybe[]} values @param {number} share */
const rank = (values, share) => values.filter((value) => value != null).sort((a, b) => Number(a) - Number(b))
  .find((_, at, { length }) => at + 1 >= share * length);
/** Unavailability of the shards that were hit, milliseconds. @param {Json} drill */
function gaps({ unavailability, repetitions = [] }) {
  const all = repetitions.flatMap((one) => (one.unavailability_ms ?? []).map(gap)).filter((ms) => ms != null);
  return unavailability ?? { p50: rank(all, 0.5), p99: rank(all, 0.99), max: rank(all, 1), count: all.length };
}

const PAYMENT_TYPES = [["card", "cards"], ["qr", "QR orders"], ["barcode", "barcodes"], ["native", "native payments"]];
/** A count over all payment types, or a dash if losses were not counted. @param {Json} result @param {string} key */
const lossTotal = ({ losses }, key) => (losses ? count(sum(PAYMENT_TYPES.map(([type]) => losses[type]?.[key]))) : "–");
/** @param {Json} losses */
const lossesTable = (losses) => table(
  "Failed: neither paid nor payable within six seconds. Unexpected: failed although the drill's targets forbid it.",
  ["type", "sent", "in flight", "failed", "unexpected", "slowest success"],
  PAYMENT_TYPES.map(([type, name]) => [name,
    ...["sent", "in_flight", "lost", "unexpected"].map((key) => number(count(losses[type]?.[key]))),
    number(millis(losses[type]?.slowest_ms))]));

/** @param {Json} scores */
const scorecard = (scores) => table(
  "Score: sales completed in time, as a share of the possible ones. Raw: as a share of all during the trouble.",
  ["scenario", "score", "raw", "afterwards", "requests per sale", "elections", "normal after"],
  scores.map((it) => [it.name, ...[percent(it.score_percent / 100), percent(it.raw_percent / 100),
    it.afterwards.possible ? `${it.afterwards.completed} of ${it.afterwards.possible}` : "–",
    it.requests_per_sale?.toFixed(2) ?? "–", count(it.elections),
    it.normal_after_s == null ? "–" : `${it.normal_after_s.toFixed(1)} s`].map(number)]));

/** @param {Json} drill */
const hasPassed = (drill) => Boolean(drill.passed && drill.ended == null);
/**
 * How it went as a whole, and why not well: a violation says most, then what ended it.
 * @param {Json} drill
 * @returns {Badge}
 */
function verdictBadge(drill) {
  const missed = drill.targets?.find((target) => !target.met && !target.waived);
  const [verdict, detail] = hasPassed(drill) ? ["passed", ""]
    : drill.audit?.violation_count ? ["failed", "the audit found violations"]
      : drill.ended != null ? ["aborted", drill.ended.split("\n")[0]]
        : missed ? [goalWord(missed), `${missed.target}, measured ${missed.measured}`]
          : ["failed", "no data: nothing was audited"];
  return { grade: hasPassed(drill) ? "good" : "bad", subject: "Drill", verdict, detail };
}

/** An audit that did not see a drill to its end says nothing of the rest. @param {Json} drill @returns {Badge} */
function drillAudit({ audit, audited, ended, repetitions = [] }) {
  const badge = auditBadge(audit);
  if (badge.grade !== "good" || (ended == null && !(audited < repetitions.length))) return badge;
  return { ...badge, grade: "open", verdict: "not complete", detail: `nothing found so far, ${badge.detail}` };
}

/** The answers of all repetitions by state. @param {Json[]} repetitions */
function statesOf(repetitions) {
  /** @type {Record<string, number>} */
  const all = {};
  for (const [state, many] of repetitions.flatMap((one) => Object.entries(one.by_state ?? {}))) {
    all[state] = (all[state] ?? 0) + many;
  }
  return all;
}

/** @param {Json} drill @returns {Page} */
function drillPage(drill) {
  const { repetitions = [], latency_us: latency, about, ended } = drill;
  // The worst of those whose figures over time were kept.
  const kept = repetitions.filter(timelineOf);
  const shown = kept.find((one) => worst(one) === most(kept.map(worst)));
  const told = shown && story(shown.timeline, shown);
  const late = most(repetitions.map((one) => one.generator_late_ms_p99));
  const level = most(repetitions.flatMap((one) => one.level_ms ?? []));
  const { p50, p99, max, count: hit } = gaps(drill);
  const states = statesOf(repetitions);
  const phases = [["before the fault", "before", "c1"], ["during it", "during", "c5"],
    ["after recovery", "after", "c3"]];
  return {
    title: `Drill: ${drill.drill}`,
    subtitle: `${about ? about[0].toUpperCase() + about.slice(1) : "A fault was injected"}; ` +
      `${repetitions.length === 1 ? "once" : `${repetitions.length} times`}, ` +
      `under ${count(drill.load_rate)} requests/s to ${count(drill.sites)} sites.`,
    badges: [verdictBadge(drill), goalsBadge("Targets", drill.targets), drillAudit(drill),
      { grade: late == null ? "open" : late <= LATE_MS ? "good" : "bad", subject: "Generator",
        verdict: late == null ? "no data" : late <= LATE_MS ? "kept up" : "was late",
        detail: late == null ? "" : `send delay p99 ${millis(late)}` },
      failuresBadge(sum(drill.errors_by_code), repetitions.length,
        `${count(drill.errors_elsewhere)} on unaffected shards`, states)],
    tiles: [
      ...(hit ? [["Unavailable p50", millis(p50), `of ${hit} affected shards`],
        ["Unavailable p99", millis(p99), "of the same shards"],
        ["Unavailable at most", millis(max), "of the same shards"]] : []),
      ...(drill.losses ? [
        ["Failed sales", lossTotal(drill, "lost"), `with ${lossTotal(drill, "in_flight")} in flight`],
        ["Reversed approvals", count(drill.reversed_approvals), "charged, then returned"]] : []),
      ...(latency ? [["p99 during the fault", time(percentile(latency.during, "p99")),
        `before: ${time(percentile(latency.before, "p99"))}`]] : []),
      ...(level == null ? [] : [["Site caught up", millis(level), "longest time after the fault ended"]])],
    chapters: [
      ["Why the drill was aborted", ended == null ? null : h("pre", h("code", ended))],
      ["Scorecard", shown?.bad_days ? scorecard(shown.bad_days) : null],
      ["Failed sales", drill.losses ? lossesTable(drill.losses) : null],
      ["Over time", told && repetitions.length > 1
        ? h("p", `Repetition ${repetitions.indexOf(shown) + 1} of ${repetitions.length}, the one ` +
        "with the longest outage.") : null, ...told?.overTime ?? []],
      ["Failover", ...told?.sites ?? [], told && !shown.windows?.length
        ? h("p", "No shard paused for longer than it did before the fault.") : null],
      ["Failures and declines", told?.failures, outcomes(states),
        codes("Failed requests of all repetitions, by error code.", drill.errors_by_code)],
      ["Latency", distribution(phases.map(([label, key, name]) => [label, name, drill.distribution?.[key]]),
        "From the planned time, over all " +
        "repetitions."), latency ? percentiles(phases.map(([label, key]) => [label, latency[key]])) : null],
      ["The generator", told?.generator],
      ["Targets", goals("target", drill.targets)],
      ["Repetitions", repetitions.length > 1 ? repetitionsTable(repetitions) : null],
      auditChapter(drill.audit), originOf(drill, shown?.host)],
    origin: drill,
  };
}

/** @param {Json[]} all */
function repetitionsTable(all) {
  const more = all.length - REPETITIONS_MAX;
  return table(more > 0 ? `${more} more are not listed.` : "",
    ["no.", "site", "unavailable p50", "at most", "caught up", "failed sales", "failed requests",
      "on unaffected shards", "not final", "retried"],
    all.slice(0, REPETITIONS_MAX).map((one, at) => [number(String(at + 1)), (one.victims ?? []).join(", "),
      ...[rank((one.unavailability_ms ?? []).map(({ ms }) => ms), 0.5), worst(one),
        most(one.level_ms ?? [])].map((ms) => number(millis(ms))),
      number(lossTotal(one, "lost")),
      ...[sum(one.failed_by_code), one.failed_elsewhere, one.unsettled,
        one.resent].map((value) => number(count(value)))]));
}

/** A table of many drills, then a part for each. @param {Json[]} drills @returns {Page} */
function summaryPage(drills) {
  /** @param {string} subject @param {number} good @returns {Badge} */
  const of = (subject, good) =>
    ({ grade: good === drills.length ? "good" : "bad", subject, verdict: `${good} of ${drills.length}`, detail: "" });
  const row = (drill) => {
    const [verdict, audit, { p50, max }] = [verdictBadge(drill), drillAudit(drill), gaps(drill)];
    return [drill.drill, graded(verdict.grade, inWords(verdict)), graded(audit.grade, audit.verdict),
      number(millis(p50)), number(millis(max)), number(lossTotal(drill, "lost")),
      number(count(sum(drill.errors_by_code))), number(count(drill.repetitions?.length))];
  };
  return {
    title: "payswitch drills",
    subtitle: "Real clusters under load, with injected faults, audited after recovery.",
    badges: [of("Drills passed", drills.filter(hasPassed).length),
      of("Audits clean", drills.filter((drill) => drillAudit(drill).grade === "good").length)],
    tiles: [],
    chapters: [["All drills", table("Unavailable: the longest time that an affected shard did not respond.",
      ["drill", "verdict", "audit", "unavailable p50", "at most", "failed sales", "failed requests", "repetitions"],
      drills.map(row))],
    ...drills.map((drill) => {
      const { subtitle, badges: all, tiles: figures, chapters } = drillPage(drill);
      return /** @type {Chapter} */ ([drill.drill, h("p", subtitle), badges(all), tiles(figures),
        sections("h3", chapters)]);
    })],
    origin: drills[0],
  };
}

/** Runs that confirmed the rate. @param {Json} search @returns {Json[]} */
const confirmations = ({ rate, steps }) => steps.filter((step) => step.confirmation && step.kept && step.rate === rate);
/**
 * What was answered in the least of them: requests that were left out are no load.
 * @param {Json} search
 * @returns {number | null}
 */
const found = (search) =>
  (search.rate == null ? null : Math.min(...confirmations(search).map((step) => servedRate(step.report))));
/** The slowest of them stands for the rate: nothing is picked. @param {Json} search */
const slowest = (search) => confirmations(search).map((step) => outcomeLatency(step.report))
  .reduce((all, one) => (all && percentile(all, "p99") >= percentile(one, "p99") ? all : one), null);

/**
 * Why a search came to no answer; that no rate keeps the goals is one.
 * @param {Json} search
 * @returns {string | undefined}
 */
function unanswered({ rate, ended, generator_limited: limited, sites_full: full }) {
  // A saved result may not say how it ended.
  return rate != null ? undefined : {
    generator_limited: "the generator was the bottleneck twice, not the switch",
    sites_full: "the sites ran out of space for payments",
    stopped: "the search was stopped",
    failed: "the search failed before its end",
    tries_spent: "no rate was confirmed within the allowed number of runs",
  }[ended ?? (limited ? "generator_limited" : full ? "sites_full" : "")];
}

/** What was found, or why nothing was. @param {Json} search @returns {Badge} */
function searchBadge(search) {
  const [subject, rate, reason, { steps }] = ["Highest rate", found(search), unanswered(search), search];
  if (rate != null) {
    const detail = `${confirmations(search).length} more runs at ${count(search.rate)}/s confirmed it`;
    return { grade: "good", subject, verdict: `${count(rate)} requests/s`, detail };
  }
  if (!reason) return { grade: "bad", subject, verdict: "none found", detail: `${steps.length} rates tried` };
  const kept = most(steps.map((step) => (step.kept ? step.rate : null)));
  return { grade: "bad", subject, verdict: "not known", detail: `${reason}; ${plural(steps.length, "run")}, ${
    kept == null ? "none met the goals" : `${count(kept)}/s met the goals, unconfirmed`}` };
}

/**
 * Latency over the offered rate.
 * @param {string} title
 * @param {[string, string, Json, string][]} lines label, colour, search and percentile of each
 */
function overLoad(title, lines) {
  const by = (steps) => [...steps].sort((a, b) => a.rate - b.rate);
  // Runs at the same rate stand beside each other.
  const [x, ...values] = joined(lines.map(([, , { steps }, key]) =>
    [by(steps).map(({ rate }, at) => rate * (1 + at * 1e-9)),
      by(steps).map(({ report }) => outcomeLatency(report)?.[key] ?? null)]));
  const missed = [...new Set(lines.map(([, , search]) => search))].flatMap(({ steps }) =>
    steps.filter((step) => !step.kept));
  return figure({
    title,
    caption: "Each point is one run at its offered rate; latency counts from the planned time. A percentile that " +
      "falls on failed requests leaves a gap. Vertical lines mark runs that missed a goal.",
    x,
    lines: lines.map(([label, name], at) => ({ label, colour: name, values: values[at] })),
    text: time,
    place: (rate) => `${compact(rate)}/s`,
    log: true,
    spans: by(missed).map(({ rate, reason }) => ({ from: rate, text: reason, colour: "fault" })),
  });
}

/** @param {Json} search @returns {Page} */
function searchPage(search) {
  const [rate, of] = [found(search), slowest(search)];
  const row = ({ rate: offered, report, reason, kept, confirmation, inconclusive }) => {
    // A saved result may have only the reason.
    const silent = inconclusive ?? ["generator", "the sites are full"].includes(reason);
    return [number(count(offered)), number(count(servedRate(report))),
      ...["p50", "p99", "max"].map((key) => number(time(percentile(outcomeLatency(report), key)))),
      number(count(report.not_sent)),
      number(time(report.generator?.own_lateness_us?.p99)),
      kept ? graded("good", confirmation ? "met (confirmation)" : "met")
        : graded(silent ? "open" : "bad", `${silent ? "inconclusive" : "missed"}: ${reason}`)];
  };
  return {
    title: "Search",
    subtitle: `The highest rate that meets ${search.goals.join(", ")}`,
    badges: [searchBadge(search)],
    tiles: rate == null ? [] : [["Highest rate", `${compact(rate)}/s`, "lowest of its confirmation runs"],
      ...[["Latency p50", "p50"], ["Latency p99", "p99"], ["Slowest", "max"]].map(([name, key]) =>
        [name, time(percentile(of, key)), "of its slowest confirmation"])],
    chapters: [
      ["Latency over load", search.steps.length ? overLoad("Latency over load",
        [["p50", "c1", search, "p50"], ["p99", "c2", search, "p99"], ["p99.9", "c3", search, "p999"]]) : null],
      ["Rates in the order tried", table("Late p99 is the generator's own send delay.",
        ["offered/s", "succeeded/s", "p50", "p99", "slowest", "not sent", "late p99", "goals"], search.steps.map(row))],
      originOf(search)],
    origin: search,
  };
}
