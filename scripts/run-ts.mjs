// Runs the sources directly in Node: `node --import ./scripts/run-ts.mjs test/sim/main.ts`. Node removes the types
// itself, and this hook resolves "./x.js" to "./x.ts".
import { existsSync } from "node:fs";
import { registerHooks } from "node:module";

registerHooks({
  resolve(specifier, context, next) {
    if (!/^\.\.?\/.*\.js$/.test(specifier)) return next(specifier, context);
    const source = specifier.replace(/\.js$/, ".ts");
    return next(existsSync(new URL(source, context.parentURL)) ? source : specifier, context);
  },
});
