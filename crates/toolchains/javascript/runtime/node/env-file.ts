/** The format of `.env` files, for `util.parseEnv` and `process.loadEnvFile`. */
import { host } from "../core/host.ts";
import { requireType } from "./arguments.ts";
import { attempt } from "./fs/calls.ts";
import { find } from "./fs/tree.ts";
import { process } from "./process.ts";

/** A quoted value can have several lines. Any other value ends at a comment. */
const ASSIGNMENT = /^[ \t]*(?:export +)?([^#=\s][^=\n]*)=[ \t]*(?:(["'`])([\s\S]*?)\2|([^#\n]*)).*/gm;

export function parseEnv(content: string): Record<string, string> {
  requireType("content", content, "string");
  const pairs = [...content.replaceAll("\r", "").matchAll(ASSIGNMENT)].map(([, name, quote, quoted, plain]) => [
    name.trim(),
    quote === '"' ? quoted.replaceAll("\\n", "\n") : (quoted ?? plain.trim()),
  ]);
  return Object.fromEntries(pairs);
}

export function loadEnvFile(name: unknown = ".env"): void {
  const content = attempt("open", name, (file) => host.decode(find(file).read(0, Infinity), "utf8"));
  for (const [variable, value] of Object.entries(parseEnv(content))) process.env[variable] ??= value;
}
