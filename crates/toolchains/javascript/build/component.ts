/**
 * The binary form of the component. Memory and data stand in a first module of their own, the *image*. The module with the code is then the same
 * in all programs, and a node compiles it once.
 */
type Section = [id: number, content: Uint8Array];
type Part = Uint8Array | number[];

const MODULE_HEADER = [0, 0x61, 0x73, 0x6d, 1, 0, 0, 0];
const CORE = { import: 2, memory: 5, export: 7, code: 10, data: 11, dataCount: 12 };
const COMPONENT = { custom: 0, module: 1, instance: 2, alias: 6, export: 11 };
const FUNCTION_KIND = 0;
const MEMORY_KIND = 2;
const OPCODE = { nop: 0x01, end: 0x0b };
const INSTANCE_SORT = 0x12;
export const PAGE_BYTES = 1 << 16;

/** These exports tell a node that the program answers wake requests, takes connections as calls, and can write to a Volume. */
const FEATURE_MARKERS = ["shoal-lifecycle", "shoal-streams", "shoal-volumes"];

const join = (...parts: Part[]): Buffer => Buffer.concat(parts.map((part) => (Array.isArray(part) ? Buffer.from(part) : part)));
const number = (value: number): number[] => (value < 128 ? [value] : [(value & 127) | 128, ...number(value >>> 7)]);
const name = (text: string | Uint8Array): Buffer => join(number(text.length), Buffer.from(text));
const write = (header: Part, sections: Section[]): Buffer =>
  join(header, ...sections.flatMap(([id, content]) => [[id, ...number(content.length)], content]));

class Cursor {
  rest: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.rest = bytes;
  }

  number(): number {
    const [byte] = this.take(1);
    return byte < 128 ? byte : (byte & 127) + 128 * this.number();
  }

  take(length = this.number()): Uint8Array {
    const taken = this.rest.subarray(0, length);
    this.rest = this.rest.subarray(length);
    return taken;
  }

  /** A vector, with each item as `rewrite` reads and returns it. */
  vector(rewrite: () => Part): Buffer {
    const length = this.number();
    return join(number(length), ...Array.from({ length }, rewrite));
  }
}

function read(binary: Uint8Array): Section[] {
  const cursor = new Cursor(binary.subarray(MODULE_HEADER.length));
  const sections: Section[] = [];
  while (cursor.rest.length > 0) sections.push([cursor.number(), cursor.take()]);
  return sections;
}

function appended(vector: Uint8Array, ...item: Part[]): Buffer {
  const cursor = new Cursor(vector);
  return join(number(cursor.number() + 1), cursor.rest, ...item);
}

export function mainModule(component: Uint8Array): Uint8Array {
  return read(component).filter(([id]) => id === COMPONENT.module)[0][1];
}

/** The component of the engine, which starts with `memory`. */
export function withImage(component: Uint8Array, memory: Uint8Array, importedFunctions: number, preload: boolean): Buffer {
  const sections = read(component).filter(([id]) => id !== COMPONENT.custom);
  const main = sections.findIndex(([id]) => id === COMPONENT.module);
  const shifted = sections.map(([id, content], at): Section => {
    const cursor = new Cursor(content);
    if (id === COMPONENT.instance) return [id, cursor.vector(() => shiftedInstance(cursor))];
    if (id === COMPONENT.alias) return [id, cursor.vector(() => shiftedAlias(cursor))];
    return [id, at === main ? importingMemory(withoutInitializer(content, importedFunctions)) : content];
  });
  const firstModuleAlone = join([1, 0, 0, 0]);
  const producers = join(name("producers"), [1], name("language"), [1], name("JavaScript"), name(""));
  return write(component.subarray(0, MODULE_HEADER.length), [
    [COMPONENT.module, image(memory, preload)],
    [COMPONENT.instance, firstModuleAlone],
    ...shifted,
    [COMPONENT.export, featureMarkers(sections)],
    [COMPONENT.custom, producers],
  ]);
}

/** Only the names matter, so they are further names of an exported function. */
function featureMarkers(sections: Section[]): Buffer {
  const exports = join(...sections.filter(([id]) => id === COMPONENT.export).map(([, content]) => content));
  const known = name("shoal-memory");
  const item = new Cursor(exports.subarray(exports.indexOf(known) + known.length));
  const exported = join(item.take(1), number(item.number()));
  return join([FEATURE_MARKERS.length], ...FEATURE_MARKERS.map((marker) => join([0], name(marker), exported, [0])));
}

/** With one segment, which a node maps copy-on-write. A second name of the memory asks the node to preload the program. */
function image(memory: Uint8Array, preload: boolean): Buffer {
  const names = preload ? ["memory", "shoal-preload"] : ["memory"];
  const atZero = [0, 0x41, 0, 0x0b];
  return write(MODULE_HEADER, [
    [CORE.memory, join([1, 0], number(memory.length / PAGE_BYTES))],
    [CORE.export, join([names.length], ...names.map((text) => join(name(text), [MEMORY_KIND, 0])))],
    [CORE.data, join([1], atZero, number(memory.length), memory)],
  ]);
}

/** Each sandbox calls `_initialize` of the C library, which traps if it has already run in its memory. It has run in every image. */
function withoutInitializer(module: Uint8Array, importedFunctions: number): Buffer {
  const copy = Buffer.from(module);
  const sections = new Map(read(copy));
  const [exports, known] = [join(sections.get(CORE.export) ?? []), join(name("_initialize"), [FUNCTION_KIND])];
  const index = new Cursor(exports.subarray(exports.indexOf(known) + known.length)).number() - importedFunctions;
  const code = new Cursor(sections.get(CORE.code) as Uint8Array);
  const body = Array.from({ length: code.number() }, () => code.take())[index];
  // The body has no locals, and keeps its length, so that the offsets in a backtrace match the offsets in the engine.
  body.set([0, ...Array(body.length - 2).fill(OPCODE.nop), OPCODE.end]);
  return copy;
}

function importingMemory(module: Uint8Array): Buffer {
  const kept = read(module).filter(([id]) => ![CORE.memory, CORE.data, CORE.dataCount].includes(id));
  return write(
    MODULE_HEADER,
    kept.map(([id, content]) => [id, id === CORE.import ? appended(content, name("image"), name("memory"), [MEMORY_KIND, 0, 1]) : content]),
  );
}

/** The image is module 0 and instance 0, so the other indexes grow by one. */
function shiftedInstance(cursor: Cursor): Buffer {
  const items = (shift: number): Buffer => cursor.vector(() => join(name(cursor.take()), cursor.take(1), number(cursor.number() + shift)));
  const isListOfExports = cursor.number() === 1;
  if (isListOfExports) return join([1], items(0));
  const module = cursor.number();
  return join([0], number(module + 1), module === 0 ? appended(items(1), name("image"), [INSTANCE_SORT, 0]) : items(1));
}

function shiftedAlias(cursor: Cursor): Buffer {
  const sort = cursor.take(cursor.rest[0] === 0 ? 2 : 1);
  const [target, index] = [cursor.number(), cursor.number()];
  const [isOfCoreInstance, isOuter] = [target === 1, target === 2];
  return join(sort, [target], number(index + Number(isOfCoreInstance)), isOuter ? number(cursor.number()) : name(cursor.take()));
}
