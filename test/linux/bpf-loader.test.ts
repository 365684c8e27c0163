/** The loader gives the kernel only the programs that are asked for, and explains a refusal. */
import { describe, expect, it } from "vitest";
import { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { BRIDGE_OBJECT } from "../../agent/kernel/host-bridges.js";
import { MUX_OBJECT } from "../../mux/kernel/mux-program.js";
import { MINIMAL_OBJECT } from "../bench/xdp/minimal.js";
import { loadHostObject, mapsOf, SHARED_MAPS } from "../../agent/kernel/host-programs.js";
import { loadRefusal } from "../../lib/linux/bpf/load-refusal.js";
import { isRoot } from "../kit/own-network.js";

describe.runIf(isRoot)("an object (needs root)", () => {
  it("with a program that the verifier refuses has its other programs, and tells the verifier's reason", () => {
    const other = new BpfObject(MUX_OBJECT);
    // Only the stubs use the table of jumps, and a map of another type breaks them.
    const object = new BpfObject(MUX_OBJECT, undefined, new Map([["jumps", other.map("listed").fd]]));
    expect(object.program("ananta_mux")).toBeGreaterThan(0);
    expect(() => object.program("ananta_mux_in")).toThrow(
      /^Linux \S+ refuses the program ananta_mux_in of mux\.bpf\.o: its verifier says "[^"]*tail.call[^" ]*";/,
    );
    for (const each of [object, other]) each.close();
  });

  it("takes only those shared maps that it has", () => {
    const host = loadHostObject();
    const bridge = new BpfObject(BRIDGE_OBJECT, undefined, mapsOf(host, SHARED_MAPS));
    expect(bridge.program("ananta_port")).toBeGreaterThan(0);
    expect(() => bridge.map("port_tables")).toThrow("has no port_tables");
    for (const each of [bridge, host]) each.close();
  });

  it("loads a program once", () => {
    const object = new BpfObject(MINIMAL_OBJECT);
    expect(object.program("take")).toBe(object.program("take"));
    expect(() => object.program("give")).toThrow("has no give");
    object.close();
  });

  it("whose maps the kernel refuses says so", () => {
    expect(() => new BpfObject(MUX_OBJECT, undefined, new Map(), { flow_entries: 2 ** 31 })).toThrow(
      /refuses the maps of mux/,
    );
  });
});

const REASON = "combined stack size of 3 calls is 544. Too large";
const LOG = `${REASON}\nprocessed 9042 insns (limit 1000000) max_states_per_insn 4\n`;

it.each([
  {
    what: "libbpf 1.1",
    code: "EACCES",
    warnings: `libbpf: prog 'a': -- BEGIN PROG LOAD LOG --\n${LOG}-- END PROG LOAD LOG --\n`,
    says: REASON,
  },
  {
    what: "libbpf 0.5",
    code: "4007",
    warnings: `libbpf: -- BEGIN DUMP LOG ---\nlibbpf: \n${LOG}\nlibbpf: -- END LOG --\n`,
    says: REASON,
  },
  { what: "a filter of system calls", code: "EPERM", warnings: "", says: "forbid the system call bpf" },
  { what: "a memory limit", code: "ENOMEM", warnings: "", says: "raise the memory limit" },
])("a refusal through $what is explained in one line", ({ code, warnings, says }) => {
  const error = loadRefusal({ path: "/a/mux.bpf.o", program: "a", code, warnings });
  expect(error.code).toBe("FAILED_PRECONDITION");
  expect(error.message).toContain(says);
  expect(error.message).not.toContain("\n");
});
