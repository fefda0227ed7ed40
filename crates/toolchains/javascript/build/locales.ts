/** The code and data of FormatJS that a program gets, compressed. All locales together would be larger than a sandbox. */
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { runInNewContext } from "node:vm";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";
import { Engine, TOOLS } from "./engine.ts";

const PACKED = join(TOOLS, "dist/intl");
const FORMATTERS = ["DateTimeFormat", "ListFormat", "NumberFormat", "PluralRules", "RelativeTimeFormat"];

const polyfill = (part: string): string => createRequire(import.meta.url).resolve(`@formatjs/intl-${part.toLowerCase()}/polyfill-force.js`);
const beside = (part: string, path: string): string => join(dirname(polyfill(part)), path);
const withRegion = (language: string): string => `${language}-${new Intl.Locale(language).maximize().region}`;

function allLocales(): string[] {
  return readdirSync(beside("NumberFormat", "locale-data")).flatMap((file) => /^(.*)\.js$/.exec(file)?.[1] ?? []);
}

/** What the script in `file` gives to `DateTimeFormat`, as JSON. */
function dateData(file: string): string {
  const found: unknown[] = [];
  const take = (data: unknown): number => found.push(data);
  runInNewContext(readFileSync(file, "utf8"), { Intl: { DateTimeFormat: { __addTZData: take, __addLocaleData: take } } });
  // V8 writes a plain space before AM and PM too, because programs parse these texts.
  return JSON.stringify(found[0]).replaceAll("\u202f", " ");
}

export async function packIntl(): Promise<void> {
  mkdirSync(PACKED, { recursive: true });
  const pack = (name: string, content: Buffer | string): void => writeFileSync(join(PACKED, name), gzipSync(content));
  for (const part of [...FORMATTERS, "Locale", "Segmenter", "getCanonicalLocales"]) {
    const { outputFiles } = await build({ entryPoints: [polyfill(part)], bundle: true, format: "esm", minify: true, write: false });
    pack(part, Engine.compile(`(() => {"use strict";${outputFiles[0].text}})()`));
  }
  pack("zones", dateData(beside("DateTimeFormat", "add-all-tz.js")));
  const usual = allLocales()
    .filter((tag) => !tag.includes("-"))
    .map((tag) => [withRegion(tag), tag]);
  pack("locales", JSON.stringify([...usual, ...allLocales().map((tag) => [tag, tag])]));
}

/** Strings like "de-DE" anywhere, and like "de" on a line about locales: alone they are too often words. */
function mentioned(source: string): string[] {
  const lines = source.split("\n").filter((line) => /locale|Intl\.|lang/i.test(line));
  return [
    ...(source.match(/(?<=["'`])[a-z]{2,3}(-[A-Z][a-z]{3})?-([A-Z]{2}|\d{3})(?=["'`]|-u-)/g) ?? []),
    ...(lines.join().match(/(?<=["'`])[a-z]{2}(?=["'`])/g) ?? []),
  ];
}

/** The runtime looks for a locale in the same order. */
function candidates(tag: string): string[] {
  const locale = new Intl.Locale(tag);
  const full = locale.maximize().baseName;
  if (locale.baseName === withRegion(locale.language)) return [locale.baseName, locale.language];
  return [locale.baseName, full, full.replace(/-[^-]+$/, ""), locale.language];
}

export function* intlAssets(code: string, ownSources: string[], asked: string[]): Generator<[string, Uint8Array]> {
  if (asked.length === 0 && !/\bIntl\b|toLocale(Date|Time)?String/.test(code)) return;
  for (const name of readdirSync(PACKED).sort()) yield [`intl/${name}`, readFileSync(join(PACKED, name))];
  const existing = new Set(allLocales());
  const find = (tag: string): string | undefined => candidates(tag).find((candidate) => existing.has(candidate));
  const unknown = asked.find((tag) => !/^[a-z]{2,3}(-[a-z\d]{2,8})*$/i.test(tag) || !find(tag));
  if (unknown !== undefined) throw new Error(`\`${unknown}\` of --locales is no locale; write them like de-DE`);
  for (const locale of new Set(["en-US", ...asked, ...ownSources.flatMap(mentioned)].flatMap((tag) => find(tag) ?? []))) {
    for (const part of FORMATTERS) {
      const file = [...candidates(locale), "en"].map((tag) => beside(part, `locale-data/${tag}.js`)).find(existsSync) as string;
      yield [`intl/${part}/${locale}`, gzipSync(part === "DateTimeFormat" ? dateData(file) : Engine.compile(readFileSync(file, "utf8")))];
    }
  }
}
