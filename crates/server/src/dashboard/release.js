// The release of an app, and its revisions.

const CHANGES_MAX = 4;

function renderRelease(app) {
  const release = app?.status.release;
  $("release-section").hidden = !release;
  patch($("release"), release ? [stageView(app, release), resultView(app, release)] : []);
}

function stageView(app, release) {
  const { revision, previous, stage, step, steps, endsAt, paused, awaitsPromotion, previewUrl } = release;
  const tone = stage === "rolledBack" ? "warn" : stage === "stable" ? "good" : release.gateFailed ? "bad" : "active";
  const share = release.weight ?? (app.status.serving === revision ? 100 : 0);
  const part = (width, style) => width > 0 && h("i", { class: style, style: `flex: ${width}` });
  const timing = [step && `step ${step} of ${steps}`, `since ${clock(release.since)}`, endsAt && `until ${clock(endsAt)}`];
  const next = paused ? "resume" : awaitsPromotion && "promote";
  return h("div", "",
    h("div", "row", h("h3", "", `r${previous} → r${revision}`), badge(tone, stageOf(release)), paused && badge("warn", "Paused"),
      h("span", "muted", timing.filter(Boolean).join(", "))),
    h("div", "split", part(100 - share, "quiet"), part(share, tone)),
    h("p", "row muted", `r${previous}: ${stage === "trial" ? "the other requests" : `${100 - share}% of the requests`}`,
      h("span", "end", `r${revision}: ${stage === "trial" ? "single requests" : `${share}%`}`)),
    stage !== "rolledBack" && h("p", "", release.message),
    isUnderWay(release) && (next || previewUrl) && h("p", "row", next && command(`rollout ${next}`, app.id),
      /^https?:\/\//.test(previewUrl) && h("a", { class: "end", href: previewUrl, target: "_blank", rel: "noreferrer" }, `Preview r${revision}`)));
}

function resultView(app, { revision, previous, components, failure }) {
  const cell = (failed, requests) => h("td", failed ? "bad toned" : "", requests ? `${number(failed)} of ${number(requests)}` : "no requests");
  const row = one => h("tr", "", h("th", { scope: "row" }, one.name), cell(one.previousFailed, one.previousRequests), cell(one.failed, one.requests));
  const excused = sum(components, one => one.excused);
  return h("div", "",
    components.length
      ? h("table", "",
        h("thead", "", h("tr", "", ["Failed requests", `r${previous}`, `r${revision}`].map(title => h("th", { scope: "col" }, title)))),
        h("tbody", "", components.slice(0, ROWS_MAX).map(row)))
      : h("p", "muted", "No requests were counted."),
    excused > 0 && h("p", "muted", `Not counted: ${count(excused, "failure")} that r${previous} had too.`),
    failure && h("ul", "problems quiet",
      h("li", "", `${failure.component} of r${revision} answered ${failure.request} with ${failure.result}`),
      h("li", "", h("code", "", `shoal why --request ${failure.requestId}`))));
}

function renderRevisions(app) {
  $("revisions-section").hidden = !app;
  patch($("revisions"), app ? rows(state.revisions, revision => revisionView(app, revision), "No revisions.") : []);
}

function revisionView({ status }, { number: revision, at, by, note, serving, wanted, unserved, components, changes = [] }) {
  const [tone, label] = serving ? ["active", "Serving"] : wanted && isRolledBack(status) ? ["warn", "Rolled back"]
    : unserved === "failed" ? ["warn", "Failed"] : wanted && isUnderWay(status.release) ? ["active", stageOf(status.release)]
    : wanted ? ["quiet", "Desired"] : unserved ? ["quiet", "Never promoted"] : [];
  const short = value => value?.replace(/(sha256:[0-9a-f]{12})[0-9a-f]+/g, "$1").replace(/^(.{80}).+/su, "$1…") ?? "none";
  const changeView = ({ path, before, after }) => h("li", "", `${path.replace(/^spec\.(components\.)?/, "")}: ${short(before)} → ${short(after)}`);
  const lines = revision === 1 ? components.map(({ name, digest }) => h("li", "", `${name}: ${/^sha256:0{48}/.test(digest) ? "upstream" : short(digest)}`)) : changes.map(changeView);
  return h("li", { "data-key": revision },
    h("div", "row", h("h3", "", `r${revision}`), label && badge(tone, label),
      h("span", "muted", [new Date(at).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" }), by, note].filter(Boolean).join(", "))),
    h("ul", "changes", lines.slice(0, CHANGES_MAX), lines.length > CHANGES_MAX && h("li", "", `and ${lines.length - CHANGES_MAX} more`)));
}
