// Rules of this project. General ones are in .oxlintrc.json.
// Two of the rules are about the architecture:
//   determinism   code outside the shell gets time, timers and random numbers only from its `env`
//   purity        code in pure folders is synchronous, depends only on its arguments, and imports neither Node's
//                 modules nor wire types
import { parser } from "typescript-eslint";

const pureFolders = [
  "lib/core",
  "lib/packet",
  "lib/dataplane",
  "manager/raft/core",
  "manager/state",
  "mux/dataplane",
  "mux/fairness",
  "mux/hosts",
  "mux/peers",
  "agent/dataplane",
  "test/linearizability",
];
const pure = [...pureFolders.map((folder) => `${folder}/**/*.ts`), "agent/health/monitor.ts"];
// Files that may use real time and real randomness.
const shell = [
  "lib/runtime/**",
  "lib/linux/**",
  "test/lab/**",
  "cli/*.ts",
  "cli/!(start)/**",
  "test/bench/**",
  "scripts/**",
  "test/e2e/**",
  "test/linux/**",
  "test/chaos/**",
  "**/main.ts",
  "lib/client/index.ts",
  "cli/start/launcher*",
  "cli/start/launcher*/**",
  "vitest.config.ts",
  "*.js",
];

const timeAndChance = "Ask `env` (lib/runtime/env) for time, timers and randomness: the simulator replaces them.";
const forbiddenGlobals = [
  "setTimeout",
  "setInterval",
  "setImmediate",
  "clearTimeout",
  "clearInterval",
  "clearImmediate",
  "Date",
  "performance",
  "crypto",
].map((name) => ({ name, message: timeAndChance }));

const determinismSyntax = [
  {
    selector: "MemberExpression[object.name='process'][property.name=/^(nextTick|hrtime|uptime)$/]",
    message: timeAndChance,
  },
  { selector: "MemberExpression[object.name='Math'][property.name='random']", message: timeAndChance },
  {
    selector:
      "MemberExpression[object.name='globalThis'][property.name=/^(setTimeout|setInterval|setImmediate|Date|performance|crypto)$/]",
    message: timeAndChance,
  },
  {
    selector: "MemberExpression[object.name='crypto'][property.name=/^(random|getRandomValues|generateKey)/]",
    message: timeAndChance,
  },
  {
    selector:
      "NewExpression[callee.name='PQueue'] Property[key.name=/^(timeout|interval|intervalCap|carryoverIntervalCount)$/]",
    message: "p-queue would use its own timers: keep deadlines in the stage, on env's clock.",
  },
];
const determinismImports = [
  { name: "node:timers", message: timeAndChance },
  { name: "node:timers/promises", message: timeAndChance },
  { name: "node:perf_hooks", message: timeAndChance },
  {
    name: "node:crypto",
    importNames: [
      "randomBytes",
      "randomInt",
      "randomUUID",
      "randomFill",
      "randomFillSync",
      "webcrypto",
      "getRandomValues",
    ],
    message: timeAndChance,
  },
];

const namedExports = { selector: "ExportDefaultDeclaration", message: "Named exports only." };
const noEnum = { selector: "TSEnumDeclaration", message: "Use a union of string literals." };
const inPure = "Pure folder: no asynchrony; the shell drives it.";
const puritySyntax = [
  { selector: ":function[async=true]", message: inPure },
  { selector: "AwaitExpression", message: inPure },
  { selector: "ForOfStatement[await=true]", message: inPure },
  { selector: "TSTypeReference > Identifier[name='Promise']", message: inPure },
  { selector: "ImportExpression", message: inPure },
];

export default [
  { ignores: ["node_modules/", "dist/", "coverage/", ".ananta/", "proto/gen/", "cli/console/page/", "**/*.cjs"] },
  { linterOptions: { reportUnusedDisableDirectives: "error" } },
  { files: ["**/*.ts"], languageOptions: { parser } },
  {
    files: ["**/*.ts", "**/*.js", "**/*.mjs"],
    plugins: { house: { rules: { "node-prefix": nodePrefixRule() } } },
    languageOptions: { ecmaVersion: 2024, sourceType: "module" },
    rules: {
      "house/node-prefix": "error",
      "no-restricted-syntax": ["error", namedExports, noEnum],
      "max-lines": ["warn", { max: 500, skipBlankLines: false, skipComments: false }],
    },
  },
  {
    files: ["**/*.ts"],
    ignores: shell,
    rules: {
      "no-restricted-globals": ["error", ...forbiddenGlobals],
      "no-restricted-syntax": ["error", namedExports, noEnum, ...determinismSyntax],
      "no-restricted-imports": ["error", { paths: determinismImports }],
    },
  },
  {
    files: pure,
    ignores: ["**/*.test.ts"],
    rules: {
      "no-restricted-globals": [
        "error",
        ...forbiddenGlobals,
        { name: "Promise", message: inPure },
        { name: "queueMicrotask", message: inPure },
        { name: "process", message: "Pure folder: configuration comes in as an argument." },
        { name: "Buffer", message: "Pure folder: use Uint8Array and DataView." },
        { name: "console", message: "Pure folder: return what should be said." },
      ],
      "no-restricted-syntax": ["error", namedExports, noEnum, ...determinismSyntax, ...puritySyntax],
      "no-restricted-imports": [
        "error",
        {
          patterns: [
            {
              regex:
                "^(node:|@grpc/|grpc-|protobufjs|level$|abstract-level|classic-level|memory-level|p-queue|pino|prom-client)|proto/gen/",
              message: "Pure folder: no Node, gRPC, database or wire types.",
            },
          ],
        },
      ],
    },
  },
  {
    // Tools and vitest expect a default export.
    files: ["vitest.config.ts", "*.js", "scripts/**/*.mjs"],
    rules: { "no-restricted-syntax": "off" },
  },
];

// Requires `import "node:fs"` instead of `import "fs"`. Written here, because a plugin would be one more dependency.
function nodePrefixRule() {
  const builtin =
    /^(assert|async_hooks|buffer|child_process|cluster|crypto|dgram|dns|events|fs|http|http2|https|module|net|os|path|perf_hooks|process|readline|stream|string_decoder|timers|tls|tty|url|util|v8|vm|worker_threads|zlib)(\/|$)/;
  const check = (context) => (node) => {
    if (typeof node.source?.value === "string" && builtin.test(node.source.value)) {
      context.report({
        node: node.source,
        message: `Write "node:${node.source.value}".`,
        fix: (fixer) => fixer.replaceText(node.source, JSON.stringify(`node:${node.source.value}`)),
      });
    }
  };
  return {
    meta: { type: "problem", fixable: "code", schema: [] },
    create: (context) => {
      const report = check(context);
      return {
        ImportDeclaration: report,
        ExportNamedDeclaration: report,
        ExportAllDeclaration: report,
        ImportExpression: report,
      };
    },
  };
}
