/** `node:url`: the legacy parser of unenv, and what depends on the URL standard. */
import path from "node:path";
import base from "node:url";
import punycode from "unenv/node/punycode";
import { coded, refuseOptions } from "../core/support.ts";
import { URL, URLSearchParams } from "../web/url.ts";
import { invalidType, requireType } from "./arguments.ts";

interface LegacyUrl {
  parse(text: string, parsesQuery?: boolean, slashesDenoteHost?: boolean): LegacyUrl;
  resolveObject(relative: LegacyUrl): LegacyUrl;
  format(): string;
}

type FormatOptions = { auth?: boolean; fragment?: boolean; search?: boolean; unicode?: boolean };

const Url: new () => LegacyUrl = Object(base).Url;

/** The function in unenv logs a deprecation even for a call in a package, which Node.js does not. */
function parse(text: string | LegacyUrl, parsesQuery?: boolean, slashesDenoteHost?: boolean): LegacyUrl {
  if (text instanceof Url) return text;
  requireType("url", text, "string");
  return new Url().parse(text, parsesQuery, slashesDenoteHost);
}

function resolveObject(source: string, relative: string): LegacyUrl | string {
  return source ? parse(source, false, true).resolveObject(parse(relative, false, true)) : relative;
}

function format(given: unknown, options?: FormatOptions): string {
  if (typeof given === "string") return parse(given).format();
  if (typeof given !== "object" || given === null) throw invalidType("urlObject", "one of type object or string", given);
  if (!(given instanceof URL)) return Url.prototype.format.call(given);
  if (options) requireType("options", options, "object");
  const copy = new URL(given);
  if (!(options?.auth ?? true)) Object.assign(copy, { username: "", password: "" });
  if (!(options?.search ?? true)) copy.search = "";
  if (!(options?.fragment ?? true)) copy.hash = "";
  const { href, hostname } = copy;
  if (!options?.unicode) return href;
  const at = href.indexOf(hostname, href.indexOf(copy.username || copy.password ? "@" : "//"));
  return href.slice(0, at) + punycode.toUnicode(hostname) + href.slice(at + hostname.length);
}

function domainToASCII(...values: [domain: string]): string {
  if (values.length < 1) throw coded("ERR_MISSING_ARGS", 'The "domain" argument must be specified', TypeError);
  // The setter of the standard ignores an invalid name.
  const [first, second] = ["ws://a", "ws://b"].map((start) => Object.assign(new URL(start), { hostname: `${values[0]}` }).hostname);
  return first === second ? first : "";
}

function pathToFileURL(file: string, options?: object): URL {
  requireType("path", file, "string");
  refuseOptions("pathToFileURL", options, ["windows"], "a sandbox has POSIX paths");
  const resolved = path.resolve(file).replace(/(?<!\/)$/, file.endsWith("/") ? "/" : "");
  const escaped = (character: string): string => `%${character.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`;
  return new URL(`file://${resolved.replace(/[^!-\uffff]|[%?#\\[\]^|~]/g, escaped)}`);
}

function urlToHttpOptions(given: object): object {
  requireType("url", given, "object");
  return base.urlToHttpOptions(given as never);
}

export const url = {
  URL,
  URLSearchParams,
  Url,
  domainToASCII,
  domainToUnicode: (...values: [domain: string]) => punycode.toUnicode(domainToASCII(...values)),
  fileURLToPath: base.fileURLToPath,
  format,
  parse,
  pathToFileURL,
  resolve: (source: string, relative: string) =>
    parse(source, false, true)
      .resolveObject(parse(relative, false, true))
      .format(),
  resolveObject,
  urlToHttpOptions,
};
