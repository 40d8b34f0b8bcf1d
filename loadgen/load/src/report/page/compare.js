// Two results side by side. What got worse must be seen: something where there was nothing, and an answer that never
// came, have no
// ratio and are bad all the same.

/** @typedef {"less" | "more" | null} Better */
/** @typedef {(of: Json) => Maybe} Figure */
/**
 * @typedef {{against: string[], facts: Json[], figures: (sheet: ReturnType<typeof comparison>) => Json[], more:
 * Chapter[]}} Compared
 */

/** Changes below this are noise of the measurement. */
const NOISE = 0.05;

/**
 * How a figure of B is judged against that of A; infinite is what never came.
 * @param {number} a
 * @param {number} b
 * @param {Better} better
 * @returns {[Grade, string]}
 */
function judged(a, b, better) {
  /** @param {boolean} less @returns {Grade} */
  const grade = (less) => (!better ? "open" : less === (better === "less") ? "good" : "bad");
  if (a === b && (a <= 0 || a === Infinity)) return ["open", "–"];
  if (b === Infinity) return [grade(false), "never"];
  if (a === Infinity) return [grade(true), "now finite"];
  if (a <= 0) return [grade(false), "up from zero"];
  return [Math.abs(b / a - 1) <= NOISE ? "open" : grade(b < a), `× ${(b / a).toFixed(2)}`];
}

/**
 * Rows of a comparison; nothing is better where something speaks against comparing.
 * @param {Json} a
 * @param {Json} b
 * @param {boolean} ticks
 */
function comparison(a, b, ticks) {
  /** @param {Grade} grade @param {string} text */
  const tick = (grade, text) => graded(grade === "good" && !ticks ? "open" : grade, text);
  /**
   * Figures and their ratio.
   * @param {string} name
   * @param {Figure} of
   * @param {(value: number) => string} text
   * @param {Better} better
   */
  const row = (name, of, text, better) => {
    const [one, other] = [of(a), of(b)];
    const [grade, ratio] = one == null || other == null ? [null, "–"] : judged(one, other, better);
    return [name, ...[one, other].map((value) => number(value == null ? "–" : text(value))),
      grade && better ? tick(grade, ratio) : number(ratio)];
  };
  /**
   * Words, and how bad they are.
   * @param {string} name
   * @param {(of: Json) => string} of
   * @param {(of: Json) => unknown} [bad]
   */
  const fact = (name, of, bad = () => 0) => {
    const worse = Number(bad(b)) - Number(bad(a));
    return [name, of(a), of(b), worse > 0 ? tick("bad", "worse") : worse < 0 ? tick("good", "better")
      : tick("open", of(a) === of(b) ? "the same" : "different")];
  };
  /** @param {string} name @param {(of: Json) => Json} of */
  const latencies = (name, of) =>
    PERCENTILES.map(([label, key]) => row(`${name}, ${label}`, (side) => percentile(of(side), key), time, "less"));
  /** An audit that saw nothing is no better. @param {(of: Json) => Badge} badge */
  const audits = (badge) => [
    fact("audit", (of) => badge(of).verdict,
      (of) => badge(of).grade === "bad" && (of === b || badge(b).grade === "good")),
    ...(a.audit && b.audit ? [row("violations", (of) => of.audit.violation_count ?? 0, count, "less")] : [])];
  return { row, fact, latencies, audits };
}

/** @param {Json} a @param {Json} b @param {string[]} names @returns {Compared} */
function compareRuns(a, b, names) {
  const [closed, timelines, { fact, audits }] = [a.closed_loop || b.closed_loop, [timelineOf(a), timelineOf(b)],
    comparison(a, b, true)];
  const asked = (run) => String((run.goals ?? []).map((one) => one.goal));
  const against = [a, b].flatMap((run, at) => [run.interrupted && `${"AB"[at]} was interrupted`,
    !run.generator?.valid && (run.generator?.reason ? `${"AB"[at]} is invalid`
      : `it is not known whether the generator of ${"AB"[at]} kept up`)]);
  const over = (title, caption, text, of, log) => {
    const [x, ...values] = joined(timelines.map((line) => [beginnings(line), of(line)]));
    return figure({ title, caption, text, log, x,
      lines: names.map((label, at) => ({ label, colour: ["c1", "c5"][at], values: values[at] })) });
  };
  return {
    against: [...against, !a.closed_loop !== !b.closed_loop &&
      `only ${a.closed_loop ? "A" : "B"} is a closed loop, whose latency is not corrected for waiting`].filter(Boolean),
    facts: [
      fact("generator", ({ generator: of }) => (of?.valid ? "kept up" : of?.reason ?? "not known"),
        (run) => !run.generator?.valid),
      fact("load", (run) => (run.closed_loop ? "closed loop, uncorrected" : "open loop"),
        (run) => run === b && closed && !a.closed_loop),
      fact("end", (run) => (run.interrupted ? "interrupted" : "as planned"),
        (run) => Boolean(run.interrupted)),
      ...(a.sustained && b.sustained ? [fact("rate", (run) => sustainedBadges(run).map(inWords).join(),
        (run) => run.sustained.verdict !== true)] : []),
      // Other goals are not better met.
      fact("goals", (run) => inWords(goalsBadge("", run.goals)), (run) => (run === b || asked(a) === asked(b)
        ? (run.goals ?? []).filter((one) => !one.met).length : 0)),
      ...audits((run) => auditBadge(run.audit))],
    figures: ({ row, latencies }) => [
      row("offered per second", (run) => run.offered_rate, count, null),
      row("succeeded per second", servedRate, count, "more"),
      row("completed sales per second", (run) => run.completed_rate, count, "more"),
      row("failed share", failedShare, percent, "less"),
      ...latencies(closed ? "latency (closed loop: uncorrected)" : "latency from the planned time",
        outcomeLatency),
      ...(admitted(a) || admitted(b) ? latencies("admitted requests", (run) => admitted(run) ?? run.latency_us)
        : []),
      ...latencies("raw latency", (run) => run.latency_raw_us),
      row("generator CPU per request", (run) => run.cpu_us_per_request, time, null),
      ...Object.keys({ ...a.by_code, ...b.by_code }).sort().map((code) =>
        row(`responses ${code}`, (run) => run.by_code?.[code], count, null))],
    more: [["Over time", ...(timelines.every(Boolean) ? [
      over("Throughput", "Successful requests per second.", compact,
        (line) => line.ok.map((value) => value / line.interval_ms * 1e3), false),
      over("p50 from the planned time", "Half of each interval's requests completed within this time.", time,
        (line) => line.p50_us, true),
      over("p99 from the planned time", "99 % of each interval's requests completed within this time.",
        time,
        (line) => line.p99_us, true)] : [])],
    ["Latency", distribution([[names[0], "c1", a.distribution?.planned], [names[1], "c5", b.distribution?.planned]],
      closed ? "Closed-loop latency is not corrected for waiting." : "From the planned time.")]],
  };
}

/** @param {Json} a @param {Json} b @param {string[]} names @returns {Compared} */
function compareDrills(a, b, names) {
  const { fact, audits } = comparison(a, b, true);
  const against = [a, b].map((drill, at) => drill.ended != null && `${"AB"[at]} was aborted`);
  return {
    against: [...against, a.drill !== b.drill && "they are different drills"].filter((reason) =>
      typeof reason === "string"),
    facts: [fact("drill", (drill) => drill.drill),
      fact("verdict", (drill) => inWords(verdictBadge(drill)), (drill) => !hasPassed(drill)),
      ...audits(drillAudit)],
    figures: ({ row, latencies }) => [
      row("load per second", (drill) => drill.load_rate, count, null),
      row("repetitions", (drill) => drill.repetitions?.length ?? 0, count, null),
      ...[["p50", "p50"], ["p99", "p99"], ["at most", "max"]].map(([name, key]) =>
        row(`unavailable, ${name}`, (drill) => gaps(drill)[key], millis, "less")),
      ...(a.losses && b.losses ? [
        ...PAYMENT_TYPES.map(([type, name]) => row(`Failed sales: ${name}`,
          (drill) => drill.losses[type]?.lost, count, "less")),
        row("reversed approvals", (drill) => drill.reversed_approvals, count, "less")] : []),
      row("failed requests", (drill) => sum(drill.errors_by_code), count, "less"),
      row("failures on unaffected shards", (drill) => drill.errors_elsewhere ?? 0, count, "less"),
      row("payments not final", (drill) => sum((drill.repetitions ?? []).map((one) => one.unsettled)), count, "less"),
      ...(a.latency_us && b.latency_us
        ? ["before", "during", "after"].flatMap((phase) => latencies(phase, (drill) => drill.latency_us[phase])) : [])],
    more: [["Latency", distribution([[names[0], "c1", a.distribution?.during],
      [names[1], "c5", b.distribution?.during]],
    "During the fault, from the planned time.")]],
  };
}

/** @param {Json} a @param {Json} b @param {string[]} names @returns {Compared} */
function compareSearches(a, b, names) {
  const [{ fact }, asked] = [comparison(a, b, true), (search) => search.goals.join(", ")];
  const against = [a, b].map((search, at) =>
    unanswered(search) && `${"AB"[at]} found no rate: ${unanswered(search)}`);
  return {
    against: [...against, asked(a) !== asked(b) && "their goals differ"].filter((reason) => typeof reason === "string"),
    // One without an answer is no worse than one with.
    facts: [fact("goals", asked),
      fact("highest rate", (search) => inWords(searchBadge(search)),
        (search) => search.rate == null && !unanswered(search))],
    figures: ({ row, latencies }) => [
      // No rate at all is worse than any.
      row("throughput at the highest rate", (search) => found(search) ?? (unanswered(search) ? null : 0), count,
        "more"),
      ...(slowest(a) && slowest(b) ? latencies("slowest confirmation", slowest) : []),
      row("runs", (search) => search.steps.length, count, null)],
    more: [["Latency over load", ...(a.steps.length + b.steps.length ? ["p50", "p99"].map((key) =>
      overLoad(`${key} over load`, [[names[0], "c1", a, key], [names[1], "c5", b, key]])) : [])]],
  };
}

/** @param {Json[]} results @param {string[]} files @returns {Page} */
function comparePage([a, b], files) {
  const compare = "drill" in a ? compareDrills : "offered_rate" in a ? compareRuns : compareSearches;
  const { against, facts, figures, more } = compare(a, b, [`A: ${files[0]}`, `B: ${files[1]}`]);
  const row = (name, of) => [name, ...[a, b].map((side) => String(of(side) ?? ""))];
  return {
    title: "payswitch: two results compared",
    subtitle: `A: ${files[0]}, B: ${files[1]}. Ratios are B over A.`,
    badges: [{ grade: against.length ? "bad" : "good", subject: "Comparable",
      verdict: against.length ? "with care" : "yes",
      detail: against.join("; ") }],
    tiles: [],
    chapters: [
      ["Overview", table("", ["", "A", "B", "B against A"], facts)],
      ["Figures", table("Differences within 5 % count as measurement noise. Never: the " +
        "percentile falls on requests that were rejected, unanswered or not sent.", ["", "A", "B", "B over A"],
      figures(comparison(a, b, !against.length)))],
      ...more,
      ["Machines and commands",
        table("", ["", "A", "B"], [["file", ...files], row("started", (of) => of.started_unix && date(of.started_unix)),
          row("processor", (of) => of.machine?.cpu), row("cores", (of) => of.machine?.cores),
          row("kernel", (of) => of.machine?.kernel),
          row("loadgen", (of) => of.version), row("seed", (of) => of.seed), row("command", (of) => of.command)])]],
    origin: b,
  };
}
