// Builds and updates elements. Data only ever becomes text nodes and attribute values.

const $ = id => document.getElementById(id);
const SVG_TAGS = ["svg", "g", "rect", "title"];

function h(tag, attributes, ...children) {
  const element = SVG_TAGS.includes(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(typeof attributes === "string" ? { class: attributes } : attributes)) setAttribute(element, name, value);
  element.append(...children.flat(2).filter(child => child || child === 0));
  return element;
}

// The security policy rejects the attribute `style`, but not the property.
function setAttribute(element, name, value) {
  if (name === "style") element.style.cssText = value;
  else element.setAttribute(name, value);
}

// Changes only what differs, so that focus, selected text and scroll positions survive a refresh.
function patch(parent, children) {
  const keyOf = (node, index) => `${node.nodeName} ${node.dataset?.key ?? `#${index}`}`;
  const focused = document.activeElement;
  const existing = new Map([...parent.childNodes].map((node, index) => [keyOf(node, index), node]));
  const wanted = children.filter(Boolean).map((node, index) => {
    const old = existing.get(keyOf(node, index));
    existing.delete(keyOf(node, index));
    if (old && !old.isEqualNode(node)) update(old, node);
    return old ?? node;
  });
  const kept = new Set(wanted);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  wanted.forEach((node, index) => parent.childNodes[index] === node || parent.insertBefore(node, parent.childNodes[index] ?? null));
  if (focused !== document.activeElement) focused?.focus({ preventScroll: true });
}

function update(old, node) {
  if (node.nodeType === Node.TEXT_NODE) return void (old.data = node.data);
  for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) if (old.getAttribute(name) !== value) setAttribute(old, name, value);
  patch(old, [...node.childNodes]);
}

const setText = (element, text) => patch(element, [text && new Text(text)]);
