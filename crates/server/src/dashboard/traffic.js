// The charts of an app: requests, errors and latency of each component.

const CHART_MS = 15 * 60_000;
// Workers sample every five seconds, so an interval still grows for a while after its end.
const SETTLED_AFTER_MS = 3000;

// The answer of `v1/traffic`, with times as numbers and components by id.
function parseTraffic({ at, intervalMs, components, missingNodes = [], restartedNodes = [], coverage, regions = [] }) {
  const entry = ({ component, intervals }) => [component, intervals.map(one => ({ latency: [], ...one, at: Date.parse(one.at) }))];
  return { at: Date.parse(at), intervalMs, missingNodes, restartedNodes, coverage, regions, components: new Map(components.map(entry)) };
}

const coverageText = ({ nodes, total }) => `${number(nodes.length)} of ${number(total)}`;

function renderTraffic(app) {
  const gap = (nodes = [], requests) => nodes.length > 0 && `Excludes the ${requests} of ${nodes.length === 1 ? "node" : "nodes"} ${nodes.join(", ")}`;
  const gaps = [gap(state.traffic?.missingNodes, "requests"), gap(state.traffic?.restartedNodes, "requests before the restart")];
  const partial = state.traffic?.coverage && `Requests of ${coverageText(state.traffic.coverage)} nodes, chosen by instances and load`;
  $("traffic-section").hidden = !app;
  setText($("traffic-note"), state.trafficNote || partial || gaps.filter(Boolean).join(". "));
  patch($("traffic"), app ? rows(app.components, componentView, "No components.") : []);
}

function componentView({ name, ready, wanted, tone, label, intervals: all }) {
  const intervals = all.filter(one => one.at > state.traffic.at - CHART_MS);
  return h("li", { "data-key": name },
    h("div", "row", h("h3", "", name), h("span", "muted", `${ready} of ${wanted} ready`), badge(`${tone} end`, label)),
    (state.traffic?.regions ?? []).filter(one => one.component.split("/").at(-1) === name).map(regionView),
    intervals.length ? chartsView(intervals) : h("p", "muted", state.traffic ? "No requests in the last 15 minutes." : "Traffic is not known yet."));
}

// Where requests enter and where they are served.
function regionView({ region, entered, served, instances, reports }) {
  const text = reports ? `${number(entered)}/s enter, ${number(served)}/s are served by ${count(instances, "instance")}` : "does not report";
  return h("p", { class: "row", "data-key": `region ${region}`, "data-region": region }, h("b", "", region || "no region"), h("span", "muted", text));
}

function chartsView(intervals) {
  const { requests, errors } = totalOf(intervals);
  const perSecond = value => `${rounded(value * 1000 / state.traffic.intervalMs)}/s`;
  const mean = parts => sum(parts, one => one.durationMicros) / sum(parts, one => one.requests);
  const p95 = parts => percentile(parts.flatMap(one => one.latency), 0.95);
  const p95Text = bucket => bucket.upToMicros ? `p95 ≤ ${duration(bucket.upToMicros)}` : `p95 > ${duration(bucket.aboveMicros)}`;
  return h("div", "charts",
    chart(intervals, {
      title: "Requests", tone: "active", figure: number(requests), format: perSecond,
      value: one => one.requests, describe: one => count(one.requests, "request"),
    }),
    chart(intervals, {
      title: "Errors", tone: "bad", figure: number(errors), remark: errors > 0 && percent(errors, requests), format: perSecond,
      value: one => one.errors, describe: one => `${number(one.errors)} of ${count(one.requests, "request")} failed`,
    }),
    chart(intervals, {
      title: "Latency", tone: "active", figure: duration(mean(intervals)), remark: `mean, ${p95Text(p95(intervals))}`, format: duration,
      value: one => mean([one]), behind: one => p95([one]).upToMicros ?? p95([one]).aboveMicros,
      describe: one => `mean ${duration(mean([one]))}, ${p95Text(p95([one]))}`,
    }));
}

// The bucket of a latency histogram in which `share` of the requests is reached.
function percentile(buckets, share) {
  let rest = share * sum(buckets, bucket => bucket.count);
  return buckets.toSorted((a, b) => a.aboveMicros - b.aboveMicros).find(bucket => (rest -= bucket.count) <= 0) ?? { aboveMicros: 0 };
}

// One bar of `value` for each interval, in front of a faint one of `behind`. The newest interval is at the right edge.
function chart(intervals, { title, tone, figure, remark, format, value, behind = () => 0, describe }) {
  const { at: now, intervalMs } = state.traffic;
  const slots = CHART_MS / intervalMs;
  const max = Math.max(...intervals.flatMap(one => [value(one), behind(one)]));
  const barsOf = one => {
    const x = Math.min(slots - 1, slots - 1 - Math.floor(now / intervalMs) + one.at / intervalMs);
    const rect = (amount, style) => {
      // A single error among thousands of requests stays visible.
      const height = Math.max(3, Math.round(95 * amount / max));
      return amount > 0 && h("rect", { x, y: 100 - height, width: 0.85, height, class: style });
    };
    const isGrowing = one.at + intervalMs + SETTLED_AFTER_MS > now;
    return h("g", { "data-key": one.at }, h("title", "", `${clock(one.at)}: ${describe(one)}`),
      rect(behind(one), "faint"), rect(value(one), isGrowing && !behind(one) ? "faint" : ""));
  };
  const label = `${title} in the last 15 minutes: ${figure}`;
  return h("figure", { class: tone, "data-chart": title },
    h("figcaption", "row", h("span", "muted", title), h("b", "", figure), remark && h("span", "muted", remark)),
    h("svg", { viewBox: `0 0 ${slots} 100`, preserveAspectRatio: "none", role: "img", "aria-label": label },
      intervals.filter(one => value(one) > 0).map(barsOf)),
    h("p", "row muted axis", h("span", "", "15 min ago"), max > 0 && h("span", "", `scale 0–${format(max)}`), h("span", "", "now")));
}
