// Judges apps, components and nodes from their status and traffic. Uses no DOM.

// The share of 5xx in the last minute from which a component is not green.
const ERRORS_NOTABLE = 0.01;
// It is red from this share and number in its latest requests: fewer may be one client with invalid requests.
const ERRORS_SEVERE = 0.1, ERRORS_SEVERE_MIN = 5;
const RECENT_MS = 60_000;

const RANK = { bad: 0, warn: 1, active: 2, good: 3, quiet: 4 };
const STAGES = { preparing: "Preparing", trial: "Trial", step: "Canary", watch: "Watching", stable: "Stable", rolledBack: "Rolled back" };
const stageOf = release => release.stage === "step" && release.weight === 0 ? "Preview" : STAGES[release.stage] ?? "Releasing";
const isUnderWay = release => Boolean(release) && !["stable", "rolledBack"].includes(release.stage);
const isRolledBack = ({ rollout, serving }) => rollout.phase === "failed" && ["E0435", "E0436"].includes(rollout.code) && Boolean(serving);
const totalOf = intervals => ({ requests: sum(intervals, one => one.requests), errors: sum(intervals, one => one.errors) });

// Returns the `tone`, `label` and `problems` of an app, and its `components` with the same.
function assess(app, traffic) {
  const { status } = app, { rollout, release } = status;
  const rolledBack = isRolledBack(status);
  const components = componentsOf(app).map(component => assessComponent(app, component, traffic));
  const failed = status.instances.filter(instance => instance.phase === "failed" && (!rolledBack || instance.revision === status.serving));
  const blocked = status.waits.filter(wait => wait.cause !== "preparation");
  const problems = [
    rollout.phase === "failed" && withCode(`${rolledBack ? `r${status.serving} serves. r${status.wanted} was rolled back: ` : ""}${rollout.message}`, rollout.code),
    release?.gateFailed && isUnderWay(release) && release.message,
    ...components.map(component => component.problem),
    ...failed.map(instance => withCode(`${instance.instance} failed on ${instance.node}: ${instance.message}`, instance.code)),
    ...blocked.filter(wait => !failed.some(instance => instance.instance === wait.instance))
      .map(wait => `${wait.instance}${wait.missing > 1 ? ` and ${wait.missing - 1} more:` : ""} ${wait.reason}`),
  ].filter(Boolean);
  const verdict = (tone, label, lines = problems) => ({ tone, label, problems: lines, components });
  if (status.deleting) return verdict("quiet", "Deleting", []);
  if (rollout.phase === "failed" && !rolledBack) return verdict("bad", "Rollout failed");
  if (failed.length || components.some(component => component.tone === "bad")) return verdict("bad", "Failing");
  if (blocked.length) return verdict("bad", "Pending");
  if (release?.gateFailed && isUnderWay(release)) return verdict("bad", "Gate failed");
  if (rolledBack) return verdict("warn", "Rolled back");
  if (problems.length) return verdict("warn", "Errors");
  if (isUnderWay(release)) return verdict("active", stageOf(release), [release.message]);
  if (rollout.phase === "progressing") return verdict("warn", "Rolling out", [rollout.message]);
  if (components.some(component => component.ready < component.wanted)) return verdict("warn", "Not all ready", [rollout.message]);
  if (components.every(component => component.wanted === 0)) return verdict("quiet", "Scaled to 0");
  return verdict("good", components.every(component => component.idle) ? "Idle" : "Ready");
}

// The API has the components of the desired revision. Adds those that only the serving one has, and after a rollback counts its instances.
function componentsOf({ id, status }) {
  if (status.serving === status.wanted) return status.components;
  const nameOf = ({ instance }) => instance.slice(id.length + 1).replace(/\.\d+$/, "");
  const serving = Map.groupBy(status.instances.filter(({ revision, wanted }) => revision === status.serving && wanted === "run"), nameOf);
  const readyOf = name => serving.get(name)?.filter(({ phase }) => phase === "ready").length ?? 0;
  const exists = ({ name, wanted }) => serving.has(name) || wanted === 0 || status.waits.some(wait => nameOf(wait) === name);
  const desired = !isRolledBack(status) ? status.components
    : status.components.filter(exists).map(component => ({ ...component, ready: Math.min(component.wanted, readyOf(component.name)) }));
  const others = [...serving].filter(([name]) => !desired.some(component => component.name === name));
  return [...others.map(([name, instances]) => ({ name, wanted: instances.length, ready: readyOf(name) })), ...desired];
}

function assessComponent({ id, spec, status }, component, traffic) {
  const { name, ready, wanted, failing, failedTargets } = component;
  const intervals = traffic?.components.get(`${id}/${name}`) ?? [];
  const recent = intervals.filter(one => one.at + traffic.intervalMs > traffic.at - RECENT_MS);
  // Errors up to a rollback are those of a revision that is gone. A sample is counted up to half an interval late.
  const since = isRolledBack(status) && status.release ? Date.parse(status.release.since) + (traffic?.intervalMs ?? 0) / 2 : 0;
  const [minute, latest] = [recent, recent.filter(one => one.at >= since).slice(-2)].map(totalOf);
  const errors = `${name} answered ${number(minute.errors)} of ${count(minute.requests, "request")} with 5xx in the last minute`;
  const verdict = (tone, label, problem) => ({ ...component, intervals, minute, tone, label, problem });
  const isSevere = latest.errors >= Math.max(ERRORS_SEVERE_MIN, ERRORS_SEVERE * latest.requests);
  if (failedTargets?.length) {
    const lines = failedTargets.map(({ target, nodes, message, code }) => withCode(`${target} fails from ${count(nodes.length, "node")}: ${message}`, code));
    const allFail = spec.components[name]?.upstream?.targets.every(target => failedTargets.some(one => one.target === target && !one.partial));
    return verdict(allFail || failing?.length || isSevere ? "bad" : "warn", "Target fails", `${name}: ${lines.join("; ")}`);
  }
  if (failing?.length) return verdict("bad", "Failing", `${name} answers all recent requests with 5xx on ${failing.join(", ")}`);
  if (isSevere) return verdict("bad", "Failing", errors);
  if (minute.errors >= Math.max(1, ERRORS_NOTABLE * minute.requests)) return verdict("warn", "Errors", errors);
  if (ready < wanted) return verdict("warn", "Not all ready");
  return wanted ? verdict("good", component.idle ? "Idle" : "Ready") : verdict("quiet", "Scaled to 0");
}

const nodeTone = node => node.fault ? "bad"
  : ({ ready: node.availability === "active" && !node.leaving && !node.quiet ? "good" : "warn", silent: "bad", absent: "quiet" })[node.state] ?? "warn";
const phaseTone = phase => ({ ready: "good", failed: "bad", draining: "quiet", stopped: "quiet" })[phase] ?? "warn";
const eventTone = kind => /Failed|Lost|Silent|Trapped/.test(kind) ? "bad" : /Waiting|RolledBack/.test(kind) ? "warn" : /Done|Back/.test(kind) ? "good" : "";
