/** `node:dns`. The host resolves the names of `tcp://` rules to addresses, and nothing else. */
import { host } from "../core/host.ts";
import { operate } from "../core/loop.ts";
import { type AnyFunction, coded, type Failure, refusing, takeCallback } from "../core/support.ts";
import { PROMISIFIED } from "./timers.ts";

type Options = number | { family?: number; all?: boolean };
type Found = { address: string; family: number };

export async function addressesOf(hostname: string, family = 0): Promise<string[]> {
  if (host.addressFamily(hostname)) return [hostname];
  const [error, all = []] = await new Promise<[Failure | undefined, string[]]>((resolve) =>
    operate<string[]>(
      (id) => host.resolve(id, hostname),
      (...result) => resolve(result),
    ),
  );
  const fitting = all.filter((address) => !family || host.addressFamily(address) === family);
  if (fitting.length > 0) return fitting;
  throw Object.assign(coded(error?.code ?? "ENOTFOUND", `getaddrinfo ${hostname}: ${error?.message ?? "ENOTFOUND"}`), {
    syscall: "getaddrinfo",
    hostname,
  });
}

async function lookup(hostname: string, given: Options = {}): Promise<Found | Found[]> {
  const options = typeof given === "number" ? { family: given } : given;
  const found = (await addressesOf(hostname, options.family)).map((address) => ({ address, family: host.addressFamily(address) }));
  return options.all ? found : found[0];
}

const LOOKUPS = { lookup, resolve4: (name: string) => addressesOf(name, 4), resolve6: (name: string) => addressesOf(name, 6) };
const REST = {
  ...refusing("dns", "resolve resolveCname resolveMx resolveSrv resolveTxt reverse setServers", "only addresses can be looked up"),
  NODATA: "ENODATA",
  NOTFOUND: "ENOTFOUND",
  // A connection tries all addresses.
  setDefaultResultOrder() {},
};

export const dnsPromises = { ...REST, ...LOOKUPS };
export const dns: Record<string, unknown> = { ...REST, promises: dnsPromises };

for (const [name, work] of Object.entries(LOOKUPS)) {
  const withCallback = (hostname: string, ...rest: Options[]): void => {
    const done = takeCallback<AnyFunction>(rest);
    work(hostname, rest[0]).then((found) => (Array.isArray(found) ? done?.(null, found) : done?.(null, found.address, found.family)), done);
  };
  dns[name] = Object.assign(withCallback, { [PROMISIFIED]: work });
}
