/** `process`. What differs between sandboxes is read in `beginProcess`, so that none of it is in the component. */
import { EventEmitter } from "node:events";
import { host } from "../core/host.ts";
import { nextTick } from "../core/loop.ts";
import { PROJECT, refusing, unsupported, warnOnce } from "../core/support.ts";

const VERSION = "26.15.1";
const NOBODY = 65_534;
const variables: Record<string, string> = {};
let startedAt = 0;
let isExiting = false;

export const performance = { timeOrigin: 0, now: (): number => host.now() - startedAt };

function hrtime([seconds, nanos] = [0, 0]): [number, number] {
  const passed = Math.round(performance.now() * 1e6) - seconds * 1e9 - nanos;
  return [Math.floor(passed / 1e9), passed % 1e9];
}

function memoryUsage(): NodeJS.MemoryUsage {
  const bytes = host.memoryBytes();
  return { rss: bytes, heapTotal: bytes, heapUsed: host.heapBytes(), external: 0, arrayBuffers: 0 };
}

/** A sandbox has no clock for CPU time. */
function cpuUsage(): NodeJS.CpuUsage {
  warnOnce("process.cpuUsage returns NaN, because only the node measures CPU time; use its metrics or `shoal top`");
  return { user: Number.NaN, system: Number.NaN };
}

export const process = Object.assign(new EventEmitter(), refusing("process", "abort binding chdir dlopen execve kill"), {
  [Symbol.toStringTag]: "process",
  env: new Proxy(variables, { set: (all, name, value) => Reflect.set(all, name, `${value}`) }),
  argv: ["node"],
  argv0: "node",
  execArgv: [],
  execPath: "node",
  title: "node",
  pid: 1,
  ppid: 0,
  platform: "linux",
  arch: "wasm32",
  version: `v${VERSION}`,
  versions: { node: VERSION },
  release: { name: "node", lts: "Lithium" },
  features: { require_module: true },
  config: { variables: {}, target_defaults: {} },
  exitCode: undefined as number | undefined,
  nextTick,
  hrtime: Object.assign(hrtime, { bigint: () => BigInt(Math.round(performance.now() * 1e6)) }),
  memoryUsage: Object.assign(memoryUsage, { rss: host.memoryBytes }),
  cpuUsage,
  cwd: () => PROJECT,
  umask: () => 0o22,
  ...Object.fromEntries(["getuid", "geteuid", "getgid", "getegid"].map((name) => [name, () => NOBODY])),
  getgroups: () => [NOBODY],
  hasUncaughtExceptionCaptureCallback: () => false,
  // The build has already mapped the lines of stacks to their sources.
  setSourceMapsEnabled(): void {},
  uptime: (): number => performance.now() / 1000,
  emitWarning: (warning: unknown): void => host.print(2, `Warning: ${warning}\n`),
  exit(code?: number): never {
    process.exitCode = code ?? process.exitCode;
    if (!isExiting) {
      isExiting = true;
      process.emit("exit", process.exitCode ?? 0);
    }
    return host.exit(Number(process.exitCode) & 0xff);
  },
});

export function beginProcess(): void {
  startedAt = host.now();
  performance.timeOrigin = Date.now();
  for (const [name, value] of host.environment()) variables[name] = value;
  process.argv.push(host.entry, ...host.commandLine().slice(1));
  if (!/^((Etc\/)?(UTC|GMT)0?)?$/i.test(variables.TZ ?? ""))
    throw unsupported(`TZ=${variables.TZ}`, "local time is UTC; give `timeZone` to Intl");
}
