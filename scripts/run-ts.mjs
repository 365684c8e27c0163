// Runs the sources directly in Node: `node --import ./scripts/run-ts.mjs test/sim/main.ts`. Types are removed while a
// file is loaded.
import { register } from "node:module";

register("./run-ts-hooks.mjs", import.meta.url);
