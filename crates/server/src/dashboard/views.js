// The page as a whole: headline, apps, nodes, routes and events.

const NUMERIC_ORDER = new Intl.Collator("en", { numeric: true });

function render() {
  const { user, server, selected } = state;
  if (!state.isLoaded) return;
  const all = state.apps.map(app => ({ ...app, ...present(app, state.traffic) }));
  all.sort((a, b) => RANK[a.tone] - RANK[b.tone] || a.id.localeCompare(b.id));
  const app = selected ? all[0] : undefined;
  const apps = selected ? all : all.filter(app => app.id.includes($("filter").value.trim().toLowerCase()));
  const jobs = state.jobs.map(assessJob);
  const byNode = Map.groupBy([...all, ...jobs].flatMap(instancesOf), instance => instance.node);
  const nodes = state.nodes.filter(node => node.name.includes($("node-filter").value.trim().toLowerCase()) && (!isLarge() || !selected || byNode.has(node.name)));
  nodes.sort((a, b) => RANK[nodeTone(a)] - RANK[nodeTone(b)] || NUMERIC_ORDER.compare(a.name, b.name));
  $("node-filter").hidden = !isLarge() && !$("node-filter").value;
  $("cluster").hidden = false;
  $("logout").hidden = !sessionStorage.getItem("token");
  setText($("server"), `${server.version} on ${server.node}`);
  if (user) setText($("user"), [user.name, user.namespace ? `${user.role} in ${user.namespace}` : user.role].join(", "));
  $("apps-section").hidden = Boolean(selected);
  for (const name of ["nodes", "routes", "events", "logs"]) $(`${name}-section`).hidden = Boolean(state.absence);
  patch($("summary"), selected ? appSummaryView(app ?? jobs[0]) : summaryView(all, jobs));
  patch($("apps"), selected ? [] : rows(apps, appView, ...all.length ? [state.hasMoreApps ? "Reading more apps…" : "No app matches."] : ["Deploy one with ", h("code", "", "shoal apply -f app.yaml")]));
  patch($("nodes"), rows(nodes, node => nodeView(node, byNode.get(node.name) ?? []), isLarge() ? "No node matches." : "No nodes."));
  patch($("routes"), rows(apps.flatMap(routesOf), routeView, "No routes."));
  patch($("events"), state.events.length ? state.events.map(eventView).reverse() : [h("li", "empty", "No events.")]);
  renderRelease(app);
  renderTraffic(app);
  renderRevisions(app);
  renderJobs(jobs);
  renderStorage();
}

const figure = (value, label) => h("li", "", h("b", "", value), h("span", "muted", label));
const readyFigure = components => figure(`${number(sum(components, c => c.ready))} of ${number(sum(components, c => c.wanted))}`, "instances ready");
const leaderFigure = () => figure(state.leader || "none", "leader");

function summaryView(apps, jobs) {
  const nodes = state.nodes.filter(node => node.state !== "absent");
  const some = (items, noun, one, many) => items.length > 0 && `${count(items.length, noun)} ${items.length === 1 ? one : many}`;
  const problems = [
    some(apps.filter(app => app.tone === "bad"), "app", "needs attention", "need attention"),
    some(jobs.filter(job => job.tone === "bad"), "job", "has failed", "have failed"),
    some(nodes.filter(node => node.state === "silent"), "node", "is silent", "are silent"),
  ].filter(Boolean).join(", ");
  const remarks = [
    some(apps.filter(app => app.tone === "warn" && app.label !== "Rolled back"), "app", "is degraded", "are degraded"),
    some(apps.filter(app => app.label === "Rolled back"), "release", "was rolled back", "were rolled back"),
    some(apps.filter(app => app.tone === "active"), "rollout", "is under way", "are under way"),
  ].filter(Boolean).join(", ");
  document.title = problems ? `Shoal: ${problems}` : "Shoal";
  return [
    h("h2", { class: problems ? "bad toned" : "", tabindex: -1 }, state.hasMoreApps ? "Reading more apps…" : problems || remarks || (apps.length ? "All apps are healthy" : "No apps yet")),
    h("ul", "figures",
      figure(number(apps.length), state.hasMoreApps ? "apps so far" : apps.length === 1 ? "app" : "apps"),
      readyFigure(apps.flatMap(app => app.components)),
      figure(`${number(nodes.filter(node => node.state === "ready").length)} of ${number(nodes.length)}`, "nodes ready"),
      leaderFigure(),
      state.traffic?.coverage && figure(coverageText(state.traffic.coverage), "nodes asked for requests and errors")),
  ];
}

function appSummaryView(app) {
  const back = h("p", "", h("a", { href: location.pathname, "data-page": "" }, "← All apps"));
  document.title = `Shoal: ${state.selected}${app?.tone === "bad" ? " needs attention" : ""}`;
  if (!app) return [back, h("h2", { tabindex: -1 }, state.selected), h("p", "muted", `This app cannot be shown: ${state.absence}`)];
  const title = h("h2", { tabindex: -1 }, app.id, badge(app.tone, app.label));
  // The section of Jobs has its runs.
  if (app.status.job) return [back, title];
  return [
    back,
    title,
    h("ul", "figures", figure(app.status.serving ? `r${app.status.serving}` : "none", "serves"), readyFigure(app.components), leaderFigure()),
    // The section of the release has the same sentence.
    !(app.tone === "active" && app.status.release) && problemsView(app),
  ];
}

function problemsView({ id, tone, problems }) {
  return problems.length > 0 && h("ul", `problems ${tone}`,
    problems.slice(0, PROBLEMS_MAX).map(problem => h("li", "", withoutColors(problem))),
    problems.length > PROBLEMS_MAX && h("li", "", `and ${problems.length - PROBLEMS_MAX} more`),
    tone === "bad" && h("li", "", command("why", id)));
}

function appView(app) {
  const { id, tone, label, status, components } = app;
  const revision = isRolledBack(status) ? `r${status.serving}`
    : status.serving && status.serving !== status.wanted ? `r${status.serving} serves, r${status.wanted} desired` : `r${status.wanted}`;
  const gaugeOf = ({ name, ready, wanted, tone, minute }) => gauge(
    [name, minute.requests > 0 && h("span", "muted", ` · ${rounded(minute.requests)}/min`)], bar(ready, wanted, tone), `${ready} of ${wanted} ready`);
  return h("li", { "data-key": id },
    h("div", "row",
      h("a", { class: "name", href: `?app=${id}`, "data-page": "", "data-app": id }, id),
      h("span", "muted", revision),
      badge(`${tone} end`, label)),
    problemsView(app),
    components.map(gaugeOf));
}

// A ready instance has the color of its component if that answers with errors.
function instancesOf({ id, status, components }) {
  return status.instances.map(instance => {
    const component = instance.instance.replace(/\.\d+$/, "");
    const troubled = instance.phase === "ready" && components.find(({ name, hasProblem }) => hasProblem && `${id}/${name}` === component);
    return { ...instance, component, tone: troubled ? troubled.tone : phaseTone(instance.phase) };
  });
}

function nodeView(node, instances) {
  const label = node.state === "absent" ? "no worker" : node.state !== "ready" ? node.state
    : node.fault ? node.fault.kind : node.leaving ? "leaving" : node.quiet ? "quiet" : node.availability === "active" ? "ready" : node.availability;
  const sorted = instances.toSorted((a, b) => RANK[a.tone] - RANK[b.tone]);
  const groups = [...Map.groupBy(sorted, instance => instance.component)];
  return h("li", { "data-key": node.id, class: `node ${nodeTone(node)}` },
    h("div", "row", h("h3", "", node.name), node.name === state.leader && h("span", "muted", "leader"), badge("end", label)),
    node.labels?.region && h("p", "muted", `Region ${node.labels.region}`),
    node.fault && h("p", "", node.fault.message),
    bar(node.memoryBooked, node.memory),
    h("p", "muted", `${Math.ceil(100 * node.memoryBooked / (node.memory || 1))}% of ${bytes(node.memory)} reserved`),
    node.memoryUsed !== undefined && h("p", "muted", `${bytes(node.memoryUsed)} used, limits of ${bytes(node.memoryLimits)}`),
    // Summaries of apps have only the instances that are changing or in trouble.
    isLarge() && !state.selected ? h("ul", "", h("li", "muted", count(node.instances, "instance")), groups.length > 0 && rows(groups, placedView))
      : h("ul", "", groups.length ? rows(groups, placedView) : h("li", "muted", "No instances")));
}

function placedView([component, instances]) {
  const phases = [...Map.groupBy(instances, instance => instance.phase)].map(([phase, members]) => `${members.length} ${phase}`);
  const dot = ({ instance, revision, phase, tone }) => h("i", { class: `${tone} ${phase}`, title: `${instance} r${revision}: ${phase}` });
  return h("li", "row placed", component,
    h("span", { class: "dots end", role: "img", "aria-label": phases.join(", ") }, instances.slice(0, DOTS_MAX).map(dot)),
    instances.length > DOTS_MAX && h("span", "muted", `+${instances.length - DOTS_MAX}`));
}

function routesOf(app) {
  const existing = Object.entries(app.spec.components).filter(([name]) => app.components.some(component => component.name === name));
  return existing.flatMap(([name, component]) => (component.routes ?? []).map(route => ({
    ...route,
    target: `${app.id}/${name}${component.upstream ? ` → ${component.upstream.targets.join(", ")}` : ""}`,
    component: app.components.find(status => status.name === name),
    url: route.host.includes("*") ? null : app.status.urls.find(url => url.match(/^https?:\/\/([^:/]+)(?::\d+)?(.*)$/)?.slice(1).join("") === route.host + route.path),
  })));
}

function routeView({ host, path, exact, methods = [], headers = {}, url, target, component }) {
  const conditions = [exact && "exact", ...methods, ...Object.keys(headers).map(name => `header ${name}`)].filter(Boolean);
  return h("li", "row",
    url ? h("a", { href: url, target: "_blank", rel: "noreferrer" }, host + path) : h("span", "", host + path),
    h("span", "muted", conditions.join(", ")),
    h("span", `end ${component?.hasProblem ? `${component.tone} toned` : "muted"}`, `→ ${target}`));
}

function eventView({ sequence, at, kind, object, message }) {
  return h("li", { "data-key": sequence, class: eventTone(kind) }, timestamp(at),
    h("span", "", h("b", "", kind), ` ${object} `, h("span", "muted", withoutColors(message))));
}
