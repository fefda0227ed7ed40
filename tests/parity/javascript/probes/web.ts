// The APIs of the language and of the web.
import { failure } from "./failure.ts";

const { PEER } = process.env;
const when = new Date("2026-03-31T23:30:00Z");

export const money = () =>
  ["de-DE", "en-US", "en-IN", "ja-JP"].map((locale) => (1234567.5).toLocaleString(locale, { style: "currency", currency: "EUR" }));

export const numbers = () => [
  (1234.5678).toLocaleString("en-US"),
  Intl.NumberFormat("fr-FR", { style: "percent" }).format(0.256),
  new Intl.PluralRules("en", { type: "ordinal" }).select(22),
];

export const dates = () => [
  when.toLocaleDateString("de-DE", { timeZone: "Europe/Berlin" }),
  when.toLocaleString("de-DE", { timeZone: "Europe/Berlin", dateStyle: "long", timeStyle: "short" }),
  when.toLocaleString("en-US", { timeZone: "America/New_York" }),
  when.toLocaleString("en-GB", { timeZone: "Asia/Kolkata" }),
  new Intl.RelativeTimeFormat("de", { numeric: "auto" }).format(-1, "day"),
];

export const text = () => [
  ["Zoe", "adam", "Ärger"].sort((left, right) => left.localeCompare(right)),
  ["a10", "Ä", "z", "a2"].sort(new Intl.Collator("da", { numeric: true }).compare),
  "é".normalize("NFD").length,
  /^\p{L}+$/u.test("Müller"),
  new TextDecoder("windows-1252").decode(Uint8Array.of(228)),
  [...new TextEncoder().encode("\ud83d!")],
];

export function urls() {
  const url = new URL("../ä b?x=1&y=%20#top", "https://user@BÜCHER.example:443/a/b/c");
  url.searchParams.append("x", "2 &");
  url.port = "8443";
  return [url, url.origin, [...url.searchParams], URL.canParse("nothing")];
}

export function clones() {
  const { map, date, bytes } = structuredClone({ map: new Map([[1, new Set([2])]]), date: when, bytes: Uint8Array.of(3) });
  return [[...(map.get(1) ?? [])], date, bytes];
}

export async function messages() {
  const request = new Request("http://a.example", {
    method: "post",
    body: new URLSearchParams({ a: "1" }),
    headers: [
      ["B", " 1 "],
      ["b", "2"],
    ],
  });
  const copy = request.clone();
  const passedOn = new Response(Response.json({ a: 1 }).body);
  const results = [request.method, [...request.headers], await request.text(), [...(await copy.formData())], await passedOn.json()];
  return [...results, await failure(() => request.text()), await failure(() => new Headers({ a: "1\r\nb: 2" }))];
}

export async function streams() {
  const packed = new Blob(["wörter ".repeat(3)]).stream().pipeThrough(new CompressionStream("gzip"));
  let all = "";
  for await (const part of packed.pipeThrough(new DecompressionStream("gzip")).pipeThrough(new TextDecoderStream())) all += part;
  return all;
}

export async function fetches() {
  const followed = await fetch(`${PEER}/redirect`);
  const body = new FormData();
  body.set("file", new Blob([new Uint8Array(200_000)]));
  return [
    [followed.redirected, followed.url, await followed.clone().json(), await followed.text()],
    (await (await fetch(`${PEER}/gzip`)).text()).length,
    await (await fetch(`${PEER}/form`, { method: "POST", body })).json(),
    await failure(() => fetch(`${PEER}/never`, { signal: AbortSignal.timeout(20) })),
    !!(await failure(async () => (await fetch(`${PEER}/broken`)).text())),
  ];
}

export async function unreadResponses() {
  let sum = 0;
  for (let round = 0; round < 300; round++) sum += (await fetch(`${PEER}/settings`)).status;
  return sum;
}

export async function deepRecursion() {
  const depth = (left: number): number => (left === 0 ? 0 : 1 + depth(left - 1));
  const nested = "[".repeat(100_000);
  return [depth(2000), await failure(() => depth(-1)), !!(await failure(() => JSON.parse(nested)))];
}

export function dateTexts() {
  const texts = ["0000-00-00 00:00:00", "2024-00-10", "2024-01-00", "2024-01-05t10:00:00z", "2024-01-05 00:00"];
  class Day extends Date {}
  return [
    texts.map((text) => [new Date(text), Date.parse(text)]),
    `${new Date(0)}`,
    new Day(0) instanceof Day,
    new Date().constructor === Date,
  ];
}

export async function clonesOfRareValues() {
  const ring: unknown[] = [];
  ring.push(ring);
  const copy = structuredClone({ ring, blob: new Blob(["ab"]), view: new DataView(new ArrayBuffer(4), 1) });
  return [copy.ring[0] === copy.ring, copy.blob.size, copy.view.byteOffset, await failure(() => structuredClone(Promise.resolve()))];
}

export async function emptyChunk() {
  const body = new ReadableStream({
    start(controller) {
      for (const length of [1, 0, 1]) controller.enqueue(new Uint8Array(length));
      controller.close();
    },
  });
  const options = { method: "PUT", body, duplex: "half" };
  return (await new Response(new Request(new Request(`${process.env.PEER}`, options)).body?.pipeThrough(new TransformStream())).blob())
    .size;
}

export async function wrongCalls() {
  const peer = `${process.env.PEER}`;
  return [
    await failure(() => fetch(peer, { signal: Object(new AbortController()) })),
    await failure(() => AbortSignal.timeout(Number.NaN)),
  ];
}

export function localeLists() {
  return [Intl.ListFormat.supportedLocalesOf(["de-DE", "xx"]), [1234.5].toLocaleString("de-DE")];
}
