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

const RECORDS = "Any Caa Cname Mx Naptr Ns Ptr Soa Srv Tlsa Txt";
const CODES = "BADNAME CANCELLED CONNREFUSED FORMERR NODATA NOTFOUND NOTIMP REFUSED SERVFAIL TIMEOUT";

const LOOKUPS = { lookup, resolve4: (name: string) => addressesOf(name, 4), resolve6: (name: string) => addressesOf(name, 6) };
const REST = {
  ...refusing("dns", `lookupService resolve ${RECORDS.replace(/\w+/g, "resolve$&")} reverse setServers`, "only addresses can be looked up"),
  ...Object.fromEntries(CODES.split(" ").map((name) => [name, `E${name}`])),
  ADDRCONFIG: 32,
  ALL: 16,
  V4MAPPED: 8,
  getServers: (): string[] => [],
  // A connection tries all addresses.
  setDefaultResultOrder() {},
  getDefaultResultOrder: () => "verbatim",
};

/** A resolver has the functions of its module, and no settings. */
function withResolver(module: Record<string, unknown>): Record<string, unknown> {
  const functions = (name: string): boolean => /^(resolve|reverse|[gs]etServers)/.test(name);
  function Resolver(this: object): void {
    for (const name of Object.keys(module).filter(functions)) if (!(name in this)) Reflect.set(this, name, module[name]);
  }
  Resolver.prototype.cancel = (): void => {};
  return Object.assign(module, { Resolver });
}

export const dnsPromises = withResolver({ ...REST, ...LOOKUPS });
export const dns = withResolver({ ...REST, promises: dnsPromises });

for (const [name, work] of Object.entries(LOOKUPS)) {
  const withCallback = (hostname: string, ...rest: Options[]): void => {
    const done = takeCallback<AnyFunction>(rest);
    work(hostname, rest[0]).then((found) => (Array.isArray(found) ? done?.(null, found) : done?.(null, found.address, found.family)), done);
  };
  dns[name] = Object.assign(withCallback, { [PROMISIFIED]: work });
}
