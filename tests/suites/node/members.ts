/** Prints `MODULE.MEMBER` for the members of the built-in modules and of the global object, and `MODULE.CLASS#METHOD` for their classes. */
import { builtinModules } from "node:module";

const isPublic = (name: string): boolean => /^[a-z]/i.test(name) && !/^(arguments|caller|constructor|length|name|prototype)$/.test(name);

/** Node.js reports only what a class defines itself, and Shoal everything, because its classes may have other ancestors. */
function namesOf(value: object | null): string[] {
  if (!value || value === Object.prototype) return [];
  const inherited = process.arch === ("wasm32" as string) ? namesOf(Object.getPrototypeOf(value)) : [];
  return [...Object.getOwnPropertyNames(value).filter(isPublic), ...inherited];
}

function* members(owner: string, module: object): Generator<string> {
  for (const name of namesOf(module)) {
    yield `${owner}.${name}`;
    const member = /^[A-Z][a-z]|^URL/.test(name) ? Reflect.get(module, name) : undefined;
    if (typeof member !== "function") continue;
    yield* namesOf(member).map((inner) => `${owner}.${name}.${inner}`);
    const isField = (inner: string): boolean => !!Object.getOwnPropertyDescriptor(member.prototype, inner)?.get;
    yield* namesOf(member.prototype).flatMap((inner) =>
      isField(inner) && process.arch !== ("wasm32" as string) ? [] : `${owner}.${name}#${inner}`,
    );
  }
}

/** Shoal refuses these modules as a whole. */
const REFUSED = /^(_|node:(sea|test)|child_process|cluster|dgram|domain|http2|inspector|repl|sys|trace_events|tty|v8|vm|wasi|worker)/;

const modules = builtinModules.filter((name) => !REFUSED.test(name)).map((name) => [name, process.getBuiltinModule(name)] as const);
const lines = [...modules, ["global", globalThis] as const].flatMap(([name, module]) => [...members(name, module as object)]);
console.log([...new Set(lines)].join("\n"));
