// Reads the layouts of a compiled BPF object from its type information (BTF), without loading it.
// See Documentation/bpf/btf.rst of Linux.
import { readFileSync } from "node:fs";

const SECTION_HEADER_BYTES = 64;
const SYMBOL_BYTES = 24;
const SHT_NOBITS = 8;
const STT_OBJECT = 1;
const BPF_MAP_TYPE_PERCPU_ARRAY = 6;

const KIND = { int: 1, pointer: 2, array: 3, struct: 4, union: 5, enum: 6, variable: 14 };
/** Kinds that only give another type a name or a qualifier: typedef, volatile, const, restrict. */
const ALIASES = new Set([8, 9, 10, 11]);
const TYPE_BYTES = 12;
/** Bytes behind a type's record, by its kind: for each member, and once. */
const TRAILERS = {
  [KIND.int]: [0, 4],
  [KIND.array]: [0, 12],
  [KIND.struct]: [12, 0],
  [KIND.union]: [12, 0],
  [KIND.enum]: [8, 0],
  [KIND.variable]: [0, 4],
  13: [8, 0], // prototype
  15: [12, 0], // section
  17: [0, 4], // tag
  19: [12, 0], // enum of 64 bits
};

/** Returns the string at an offset. */
export function text(view, at) {
  let end = at;
  while (view.getUint8(end) !== 0) end++;
  return Buffer.from(view.buffer, view.byteOffset + at, end - at).toString("latin1");
}

/** Returns the sections of an ELF file of 64 bits, little-endian. */
export function sections(file) {
  const view = new DataView(file.buffer, file.byteOffset, file.length);
  const start = Number(view.getBigUint64(40, true));
  const [count, namesIndex] = [view.getUint16(60, true), view.getUint16(62, true)];
  const header = (index) => {
    const at = start + index * SECTION_HEADER_BYTES;
    const [offset, size] = [Number(view.getBigUint64(at + 24, true)), Number(view.getBigUint64(at + 32, true))];
    const isEmpty = view.getUint32(at + 4, true) === SHT_NOBITS;
    const bytes = new DataView(file.buffer, file.byteOffset + (isEmpty ? 0 : offset), isEmpty ? 0 : size);
    return { nameAt: view.getUint32(at, true), view: bytes, link: view.getUint32(at + 40, true) };
  };
  const names = header(namesIndex).view;
  return Array.from({ length: count }, (_, index) => {
    const { nameAt, ...section } = header(index);
    return { name: text(names, nameAt), ...section };
  });
}

/** Returns the variables in the order of their places, each with its section. */
function variablesOf(all) {
  const { view, link } = all.find(({ name }) => name === ".symtab");
  const found = [];
  for (let at = 0; at < view.byteLength; at += SYMBOL_BYTES)
    if ((view.getUint8(at + 4) & 15) === STT_OBJECT)
      found.push({
        name: text(all[link].view, view.getUint32(at, true)),
        section: all[view.getUint16(at + 6, true)].name,
        at: Number(view.getBigUint64(at + 8, true)),
      });
  return found.sort((a, b) => a.at - b.at);
}

/** Returns the types by their ids. `to` is the id of another type, or the size if the kind has one. */
function typesOf(btf) {
  const word = (at) => btf.getUint32(at, true);
  const [headerBytes, typesAt, typesBytes, namesAt] = [4, 8, 12, 16].map(word);
  const nameAt = (at) => text(btf, headerBytes + namesAt + word(at));
  const types = [null]; // void
  for (let at = headerBytes + typesAt; at < headerBytes + typesAt + typesBytes;) {
    const [kind, count] = [(word(at + 4) >>> 24) & 31, word(at + 4) & 0xffff];
    const [each, once] = TRAILERS[kind] ?? [0, 0];
    const type = { name: nameAt(at), kind, to: word(at + 8) };
    at += TYPE_BYTES;
    const members = (read) => Array.from({ length: count }, (_, index) => read(at + index * each));
    if (kind === KIND.array) Object.assign(type, { to: word(at), length: word(at + 8) });
    if (kind === KIND.enum) type.values = members((member) => [nameAt(member), word(member + 4)]);
    if (kind === KIND.struct || kind === KIND.union)
      type.fields = members((member) => ({ name: nameAt(member), to: word(member + 4), at: word(member + 8) / 8 }));
    types.push(type);
    at += each * count + once;
  }
  return types;
}

/** Returns the sections and variables of an object, and functions on its types. */
function describe(path) {
  const all = sections(readFileSync(path));
  const types = typesOf(all.find(({ name }) => name === ".BTF").view);
  const typeOf = ({ to }) => (ALIASES.has(types[to].kind) ? typeOf(types[to]) : types[to]);
  const sizeOf = (type) => (type.kind === KIND.array ? type.length * sizeOf(typeOf(type)) : type.to);
  const lengthOf = (type) => (type.kind === KIND.array ? type.length * lengthOf(typeOf(type)) : 1);
  /** Fields of anonymous unions count as fields of their struct. */
  const fieldsOf = (type) =>
    type.fields.flatMap((field) =>
      field.name === "" ? fieldsOf(typeOf(field)).map((inner) => ({ ...inner, at: field.at + inner.at })) : [field],
    );
  /** Each field of a map's declaration is a pointer: to a type, or to an array whose length is a number. */
  const declared = ({ fields }) => Object.fromEntries(fields.map((field) => [field.name, typeOf(typeOf(field))]));
  const variables = variablesOf(all).map((variable) => {
    const type = typeOf(types.find((other) => other?.kind === KIND.variable && other.name === variable.name));
    return { ...variable, type };
  });
  return { all, variables, typeOf, sizeOf, lengthOf, fieldsOf, declared };
}

/**
 * Returns what a process shares with the programs of an object: its maps and variables, and the types in them. The
 * generated `lib/dataplane/kernel-layouts.ts` explains the result.
 */
export function readLayouts(path) {
  const { all, variables, typeOf, sizeOf, lengthOf, fieldsOf, declared } = describe(path);
  const layouts = { structs: {}, lengths: {}, enums: {}, maps: {}, constants: {} };
  const add = (type) => {
    if (type.kind === KIND.array) add(typeOf(type));
    if (type.kind === KIND.enum) layouts.enums[type.name] = Object.fromEntries(type.values);
    if (type.kind !== KIND.struct) return;
    const fields = fieldsOf(type).filter(({ name }) => name !== "unused");
    const arrays = fields.filter((field) => typeOf(field).kind === KIND.array);
    for (const field of fields) add(typeOf(field));
    layouts.structs[type.name] = { ...Object.fromEntries(fields.map(({ name, at }) => [name, at])), sizeof: type.to };
    if (arrays.length > 0)
      layouts.lengths[type.name] = Object.fromEntries(arrays.map((field) => [field.name, lengthOf(typeOf(field))]));
  };
  for (const { name, section, at, type } of variables) {
    if (section === ".rodata") layouts.constants[name] = at;
    if (section === ".bss") add(type);
    if (section !== ".maps") continue;
    const outer = declared(type);
    if (outer.type.length === BPF_MAP_TYPE_PERCPU_ARRAY) continue; // scratch memory of the programs
    const map = outer.values === undefined ? outer : declared(typeOf(outer.values));
    add(map.key);
    add(map.value);
    layouts.maps[name] = { keyBytes: sizeOf(map.key), valueBytes: sizeOf(map.value), entries: map.max_entries.length };
    if (map !== outer)
      Object.assign(layouts.maps[name], {
        count: outer.max_entries.length,
        kind: map.type.length,
        flags: map.map_flags.length,
      });
  }
  layouts.constants.sizeof = all.find(({ name }) => name === ".rodata")?.view.byteLength ?? 0;
  return layouts;
}

/**
 * Returns for each map of an object the facts on which two programs must agree to share it, one line each: its
 * declaration, and the offset and size in bytes of each number in its keys and values. The names of structs are left
 * out, because they are nowhere in the kernel's memory.
 */
export function readMapFacts(path) {
  const { variables, typeOf, sizeOf, fieldsOf, declared } = describe(path);
  const placesIn = (type, name, at) => {
    if (type.kind === KIND.struct || type.kind === KIND.union)
      return fieldsOf(type)
        .filter((field) => field.name !== "unused")
        .flatMap((field) => placesIn(typeOf(field), `${name}.${field.name}`, at + field.at));
    if (type.kind === KIND.array) return placesIn(typeOf(type), `${name}[${type.length}]`, at);
    const values = (type.values ?? []).map(([constant, value]) => `${name} has ${constant} = ${value}`);
    return [`${name} at ${at} size ${sizeOf(type)}`, ...values];
  };
  const factsOf = (map) =>
    Object.entries(declared(map)).flatMap(([part, type]) => {
      if (part === "values") return factsOf(typeOf(type)).map((fact) => `inner ${fact}`);
      if (part !== "key" && part !== "value") return `${part} ${type.length}`;
      const isWrapped = type.kind === KIND.array && type.length === 1; // see `ON_DEMAND` in common.h
      return [`${part}_size ${sizeOf(type)}`, ...placesIn(isWrapped ? typeOf(type) : type, part, 0)];
    });
  return new Map(variables.flatMap(({ name, section, type }) => (section === ".maps" ? [[name, factsOf(type)]] : [])));
}
