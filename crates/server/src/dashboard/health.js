// Gives apps, components and nodes their colors and labels. The server decides the health of an app. Uses no DOM.

const RECENT_MS = 60_000;

const RANK = { bad: 0, warn: 1, active: 2, good: 3, quiet: 4 };
const TONES = { critical: "bad", warning: "warn", changing: "active", healthy: "good", inactive: "quiet" };
const STAGES = { preparing: "Preparing", trial: "Trial", step: "Canary", watch: "Watching", stable: "Stable", rolledBack: "Rolled back" };
const stageOf = release => release.stage === "step" && release.weight === 0 ? "Preview" : STAGES[release.stage] ?? "Releasing";
const isUnderWay = release => Boolean(release) && !["stable", "rolledBack"].includes(release.stage);
const isRolledBack = ({ rollout, serving }) => rollout.phase === "failed" && ["E0435", "E0436"].includes(rollout.code) && Boolean(serving);
const totalOf = intervals => ({ requests: sum(intervals, one => one.requests), errors: sum(intervals, one => one.errors) });

// Returns the `tone`, `label` and `problems` of an app, and its `components` with their `tone` and `label`.
function present(app, traffic) {
  const { status } = app, { rollout, release, health: { status: word, level, reasons = [] } } = status;
  const isStage = level === "changing" && isUnderWay(release);
  const label = isStage ? stageOf(release) : level === "warning" && isRolledBack(status) ? "Rolled back" : word[0].toUpperCase() + word.slice(1);
  const progress = isStage ? [release.message] : ["changing", "warning"].includes(level) ? [rollout.message] : [];
  const problems = reasons.length ? reasons.map(({ message, code }) => withCode(message, code)) : progress;
  return { tone: TONES[level], label, problems, components: componentsOf(app).map(component => presentComponent(app, component, traffic)) };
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

function presentComponent({ id, status }, component, traffic) {
  const { name, ready, wanted, idle } = component;
  const intervals = traffic?.components.get(`${id}/${name}`) ?? [];
  const minute = totalOf(intervals.filter(one => one.at + traffic.intervalMs > traffic.at - RECENT_MS));
  const has = level => status.health.reasons?.some(reason => reason.component === name && reason.level === level);
  const [tone, label] = has("critical") ? ["bad", "Failing"] : has("warning") ? ["warn", "Degraded"] : ready < wanted ? ["warn", "Not all ready"]
    : wanted ? ["good", idle ? "Idle" : "Ready"] : ["quiet", "Stopped"];
  return { ...component, intervals, minute, tone, label, hasProblem: Boolean(has("critical") || has("warning")) };
}

const nodeTone = node => node.fault ? "bad"
  : ({ ready: node.availability === "active" && !node.leaving && !node.quiet ? "good" : "warn", silent: "bad", absent: "quiet" })[node.state] ?? "warn";
const phaseTone = phase => ({ ready: "good", failed: "bad", draining: "quiet", stopped: "quiet" })[phase] ?? "warn";
const eventTone = kind => /Failed|Lost|Silent|Trapped/.test(kind) ? "bad" : /Waiting|RolledBack/.test(kind) ? "warn" : /Done|Back/.test(kind) ? "good" : "";
