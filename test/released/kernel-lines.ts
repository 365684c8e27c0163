/**
 * Lines of kernel.txt that the files of a build give, without loading a program:
 *
 *     map flows value.port at 44 size 2    a fact of one of the agent's maps, see `readMapFacts`
 *     program ananta_wire                  a name by which a later process finds a program
 *     constant OF_WIRE 256                 a number in maps, packet marks or routes that no type describes
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { readMapFacts, sections, symbolsOf } from "../linux/bpf-object.js";
import { captures, labelled } from "./build.js";

/** Bits of keys, the unit of times, interfaces in the log, packet marks, and the values of the map `connections`. */
const C_CONSTANTS = "OF_WIRE SEEN_SHIFT FROM_WIRE FROM_SERVER DELIVERED LIFTED NEEDS_VIP BY_VIP DIRECT OWN BY_SNAT";
/** An agent knows the routes and the neighbour entries of its predecessor by these. */
const AGENT_CONSTANTS = "METRIC ENTRY_MAC";

const filesIn = (folder: string, parts: readonly string[], pattern: RegExp): readonly string[] =>
  parts.flatMap((part) =>
    readdirSync(join(folder, part), { recursive: true, encoding: "utf8" })
      .filter((file) => pattern.test(file))
      .map((file) => join(folder, part, file)),
  );

/** Returns the lines of each declaration of a map. Several objects may declare the same map. */
export const mapsIn = (folder: string): readonly { readonly name: string; readonly lines: readonly string[] }[] =>
  filesIn(folder, ["agent"], /\.bpf\.o$/)
    .flatMap((object) => [...readMapFacts(object)])
    .map(([name, facts]) => ({ name, lines: labelled(`map ${name}`, facts) }));

export const programLines = (folder: string): readonly string[] =>
  filesIn(folder, ["agent", "mux"], /\.bpf\.o$/)
    .flatMap((object) => symbolsOf(sections(readFileSync(object))))
    .flatMap(({ name, isFunction }) => (isFunction ? `program ${name}` : []));

export function constantLines(folder: string): readonly string[] {
  const valuesIn = (files: readonly string[], names: string): readonly string[] => {
    const text = files.map((file) => readFileSync(file, "utf8")).join("\n");
    return names.split(" ").flatMap((name) => {
      const definition = new RegExp(`^(?:#define|(?:export )?const| +) ${name}(?: =)? "?(\\d[\\w:]*)`, "gm");
      return labelled(`constant ${name}`, captures(text, definition));
    });
  };
  return [
    ...valuesIn(filesIn(folder, ["agent", "lib"], /\.[ch]$/), C_CONSTANTS),
    ...valuesIn(filesIn(folder, ["agent"], /\.ts$/), AGENT_CONSTANTS),
  ];
}
