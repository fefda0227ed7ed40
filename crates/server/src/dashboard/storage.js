// Stores, Queues and Volumes, and the messages of a topic.

const MESSAGES_MAX = 10, BODY_CHARACTERS_MAX = 2000;

async function refreshStorage(signal) {
  if (!state.user) return;
  await Promise.all(["stores", "queues", "volumes"].map(async kind => {
    // Asking for a path that the server does not describe would put a 404 in the console.
    const items = `/v1/${kind}` in state.paths ? list(`v1/${kind}`, signal) : Promise.resolve([]);
    const found = await items.catch(error => error.status === 404 ? [] : withoutCounts(state[kind]));
    if (!signal.aborted) state[kind] = found;
  }));
  await refreshPeek(signal);
  if (!signal.aborted) renderStorage();
}

function withoutCounts(objects) {
  const names = parts => parts?.map(({ name }) => ({ name }));
  return objects.map(object => ({ ...object, isStale: true, bytes: undefined, buckets: names(object.buckets), topics: names(object.topics) }));
}

// Opens or closes the messages of the topic at `path`.
async function togglePeek(path, signal) {
  state.peek = state.peek?.path === path ? null : { path, note: "Loading…", items: [] };
  renderStorage();
  await refreshPeek(signal);
  if (!signal.aborted) renderStorage();
}

const messagesPath = (queue, topic) => `${pathOf("queues", idOf(queue))}/topics/${topic.name}/messages`;

// Reads the open topic when its counts have changed.
async function refreshPeek(signal) {
  const { peek } = state;
  const topic = peek && state.queues.flatMap(queue => queue.topics.filter(topic => messagesPath(queue, topic) === peek.path))[0];
  const version = JSON.stringify([topic?.messages, topic?.totals]);
  if (!topic || peek.version === version) return;
  if (state.user?.role === "viewer") return void (peek.note = "Messages contain application data. Log in with the role deployer to read them.");
  try {
    const { items, more } = await read(peek.path, { limit: MESSAGES_MAX }, signal);
    Object.assign(peek, { version, items, note: more ? `These are the oldest ${items.length}.` : items.length ? "" : "No messages." });
  } catch (error) {
    Object.assign(peek, { items: [], note: `No messages: ${error.message}` });
  }
}

// The ids of the Stores, Queues and Volumes that `app` links to, consumes or mounts.
function storageOf(app) {
  const components = Object.values(app.spec.components);
  const ids = names => names.filter(Boolean).map(name => idOf({ namespace: app.metadata.namespace, name }));
  const linked = kind => components.flatMap(component => Object.values(component.links?.[kind] ?? {}).map(link => link.to));
  return {
    stores: ids(linked("store")),
    queues: ids([...linked("queue"), ...components.map(component => component.triggers?.messages?.from)]),
    volumes: ids(components.map(component => component.volume?.to)),
  };
}

function isDeadLetterTopic(queue, topic) {
  const triggers = state.apps.filter(app => app.metadata.namespace === queue.namespace)
    .flatMap(app => Object.values(app.spec.components).map(component => component.triggers?.messages));
  return triggers.some(trigger => trigger?.from === queue.name && trigger.deadLetter === topic.name);
}

function renderStorage() {
  if (!state.isLoaded) return;
  const used = state.selected && state.apps.map(storageOf)[0];
  const views = {
    stores: store => store.buckets.map(bucket => usageView(bucket, bucket.keys, "key")),
    queues: queue => queue.topics.map(topic => topicView(queue, topic)),
    volumes: volumeView,
  };
  for (const [kind, view] of Object.entries(views)) {
    const objects = state[kind].filter(object => !state.selected || used?.[kind].includes(idOf(object)));
    $(`${kind}-section`).hidden = !objects.length;
    patch($(kind), rows(objects, object => h("li", { "data-key": idOf(object) }, h("h3", "", idOf(object)), view(object))));
  }
  renderLinks();
}

function usageView(part, amount, noun) {
  if (amount === undefined) return gauge(part.name, bar(0, 0), "count unknown");
  return sizeView(`${part.name}: ${count(amount, noun)}`, part);
}

function sizeView(label, part) {
  const filled = bar(part.bytes, part.maxBytes, part.bytes > 0.9 * part.maxBytes ? "bad" : "");
  return gauge(label, filled, `${bytes(part.bytes)} of ${bytes(part.maxBytes)}`);
}

function volumeView(volume) {
  const status = badge(...volumeStatus(volume));
  const usage = volume.bytes === undefined ? gauge(status, bar(0, 0), "size unknown") : sizeView(status, volume);
  if (volume.isStale) return usage;
  const { kind, instance, node, by } = volume.holder ?? {};
  const holder = { instance: `${instance} on ${node}`, transfer: `a transfer by ${by}` }[kind] ?? "an unknown holder";
  const error = volume.provider?.error;
  return h("div", "", usage, h("p", "muted", kind ? `Held by ${holder}` : "No holder"),
    error && h("p", "bad toned", withCode(error.message, error.code)));
}

// The tone, and the status as in `shoal get volumes`.
function volumeStatus({ isStale, storage, provider }) {
  if (isStale) return ["warn", "unknown"];
  if (provider?.error) return ["bad", provider.error.code === "E0442" ? "not adopted" : "no database"];
  return storage || provider ? ["good", "ready"] : ["bad", "no majority"];
}

function topicView(queue, topic) {
  const consumerView = ({ component, lag, inFlight, delayed }) => h("p", "row muted", `→ ${component}`,
    h("span", "end", [lag >= 0 && `lag ${number(lag)}`, inFlight >= 0 && `${number(inFlight)} in flight`, delayed >= 0 && `${number(delayed)} delayed`]
      .filter(Boolean).join(", ")));
  const path = messagesPath(queue, topic);
  const peek = state.peek?.path === path && state.peek;
  const isDead = topic.messages > 0 && isDeadLetterTopic(queue, topic);
  // The messages of a topic with consumers come and go, and the button would flicker.
  const hasButton = peek || isDead || (topic.messages > 0 && !topic.consumers?.length);
  return h("div", { "data-key": topic.name }, usageView(topic, topic.messages, "message"), (topic.consumers ?? []).map(consumerView),
    topic.failed && h("p", "warn toned", `${count(topic.failed.messages, "failed message")}: shoal queue peek ${queue.name}/${topic.name} --failed`),
    hasButton && h("button", { class: isDead ? "peek warn toned" : "peek", "data-key": "peek", "data-peek": path, "aria-expanded": Boolean(peek) },
      `${peek ? "Hide" : "Show"} ${isDead ? "dead letters" : "messages"}`),
    peek && [h("ul", "", peek.items.map(messageView)), h("p", "muted", peek.note)]);
}

function messageView({ id, publishedAt, size, headers = {}, body, bodyBase64 = "", deadLetter }) {
  const text = body ?? bodyBase64;
  const facts = [bytes(size), headers["content-type"], bodyBase64 && "shown in base64"].filter(Boolean).join(", ");
  return h("li", { "data-key": id, class: "message" },
    h("p", "row", h("b", "", `#${id}`), timestamp(publishedAt), h("span", "muted", facts)),
    deadLetter && h("p", "warn toned", `${deadLetter.consumer} failed after ${count(deadLetter.attempts, "attempt")}: ${withoutColors(deadLetter.reason)}`),
    text && h("pre", { tabindex: 0 }, text.length > BODY_CHARACTERS_MAX ? `${text.slice(0, BODY_CHARACTERS_MAX)}…` : text));
}
