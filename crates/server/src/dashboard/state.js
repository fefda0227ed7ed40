// What the page knows, and the limits of what it draws.

// Limits of what is drawn. Apps, nodes and instances with a problem are sorted first.
const ROWS_MAX = 50, DOTS_MAX = 60, PROBLEMS_MAX = 4, LINES_MAX = 200;
// Above this number of nodes the overview reads summaries of the apps, and no logs.
const SMALL_CLUSTER_NODES_MAX = 200;

// The app of the URL. As in the CLI, a name alone is in the namespace of the user's token.
function selectedBy(user) {
  const text = new URLSearchParams(location.search).get("app") ?? "";
  return (text && !text.includes("/") && user?.namespace ? `${user.namespace}/${text}` : text).replace(/^default\//, "");
}

// If an app or a Job is `selected`, then `apps` or `jobs` has only that one, or `absence` says why not.
const emptyView = user => ({
  selected: selectedBy(user),
  isLoaded: false, absence: "", apps: [], hasMoreApps: false, jobs: [], revisions: [], revisionsKey: "", traffic: null, trafficNote: "",
  events: [], logs: [], logNote: "", peek: null,
});
const emptyState = () => ({ user: null, paths: {}, leader: "", nodes: [], stores: [], queues: [], volumes: [], ...emptyView() });
let state = emptyState();

const isLarge = (nodes = state.nodes) => nodes.length > SMALL_CLUSTER_NODES_MAX;
const idOf = ({ namespace, name }) => namespace === "default" ? name : `${namespace}/${name}`;
const partsOf = id => id.includes("/") ? id.split("/") : ["default", id];
