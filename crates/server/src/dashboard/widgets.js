// Numbers, times and small elements that all sections use.

const number = value => value.toLocaleString("en");
const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
const sum = (items, valueOf) => items.reduce((total, item) => total + valueOf(item), 0);
const clock = time => new Date(time).toLocaleTimeString("en-GB");
const badge = (tone, label) => h("span", `badge ${tone}`, label);
const bar = (value, max, tone = "") => h("div", `bar ${tone}`, h("i", { style: `width: ${max ? Math.min(100, Math.ceil(100 * value / max)) : 0}%` }));
const gauge = (label, middle, text) => h("div", "gauge", h("span", "", label), middle, h("span", "", text));
const timestamp = at => h("time", { datetime: at, title: new Date(at).toLocaleString() }, clock(at));
const withCode = (text, code) => code ? `${text} (${code})` : text;
const command = (words, id) => h("code", "", `shoal ${words} ${id.split("/").reverse().join(" -n ")}`);
const withoutColors = text => text.replace(/[\x1b\ufffd]\[[\d;:]*m/g, "");
const rounded = value => number(Number(value.toPrecision(value < 10 ? 2 : 3)));
const percent = (part, whole) => `${part < whole ? Math.min(99.9, Number((100 * part / whole).toPrecision(2))) : 100}%`;
const duration = micros => micros < 1e6 ? `${rounded(micros / 1e3)} ms` : `${rounded(micros / 1e6)} s`;

function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${Number((value / 1024 ** power).toPrecision(power ? 3 : 4))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

function rows(items, view, ...empty) {
  if (!items.length) return [h("li", "empty", empty)];
  return [...items.slice(0, ROWS_MAX).map(view), items.length > ROWS_MAX && h("li", "empty", `and ${number(items.length - ROWS_MAX)} more`)];
}

// The links at the top, to the sections that are shown.
function renderLinks() {
  const linkTo = section => h("a", { "data-key": section.id, href: `#${section.id}` }, section.querySelector("h2").textContent);
  patch($("sections"), [...document.querySelectorAll("section:not([hidden])")].map(linkTo));
}
