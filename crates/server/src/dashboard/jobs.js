// Jobs, with the progress of their runs.

const RUN_TONES = { waiting: "warn", running: "active", succeeded: "good", failed: "bad", cancelled: "warn" };

const readJobs = signal => list("v1/jobs", signal);

// `runs` are the open ones and the last that has ended.
function assessJob(job) {
  const { runs, suspended } = job.status.job;
  const shown = [...runs.filter(run => !run.endedAt), ...runs.filter(run => run.endedAt).slice(0, 1)];
  const [tone, label] = job.status.rollout.phase === "failed" ? ["bad", "cannot run"]
    : shown.length ? [RUN_TONES[shown[0].state] ?? "warn", shown[0].state] : ["quiet", suspended ? "suspended" : "no run yet"];
  return { ...job, id: idOf(job.metadata), components: [], runs: shown, tone, label };
}

function renderJobs(jobs) {
  const sorted = jobs.toSorted((a, b) => (b.tone === "bad") - (a.tone === "bad") || a.id.localeCompare(b.id));
  $("jobs-section").hidden = !jobs.length;
  patch($("jobs"), rows(sorted, jobView));
}

function jobView({ id, tone, label, runs, status }) {
  const { schedule, next } = status.job;
  return h("li", { "data-key": id },
    h("div", "row",
      h("h3", "", state.selected ? id : h("a", { href: `?app=${id}`, "data-page": "" }, id)),
      h("span", "muted", [schedule, next && `next ${new Date(next).toLocaleString("en-GB")}`].filter(Boolean).join(", ")),
      badge(`${tone} end`, label)),
    status.rollout.phase === "failed" && h("p", "bad toned", withoutColors(status.rollout.message)),
    runs.map(run => runView(id, run)));
}

function runView(job, { number: run, state: phase, succeeded, completions, running, message }) {
  const text = `${number(succeeded)} of ${count(completions, "task")}${running ? `, ${number(running)} running` : ""}`;
  return h("div", { "data-key": run },
    gauge(`run ${run}`, bar(succeeded, completions, RUN_TONES[phase]), text),
    message && h("p", phase === "failed" ? "bad toned" : "muted", withoutColors(message)),
    phase === "failed" && h("p", "", command(`job logs --run ${run}`, job)));
}
