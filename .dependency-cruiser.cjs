// Which folder may import which. `a <- b` means that b may import a:
//
//   core <- packet <- dataplane <- mux | agent | sandbox         manager/raft/core, manager/state <- stages <- api
//   Every shell folder may import runtime. mux, agent and manager never import each other. sandbox, cli, bench and test
//   may import several roles.
//
// test/tidy/imports.test.ts also checks the pure folders, without this tool.
const pure =
  "^(lib/(core|packet|dataplane|objects)|manager/raft/core|manager/state|mux/dataplane|mux/fairness|mux/hosts|mux/peers|agent/dataplane)/|^agent/health/monitor\\.ts$";

/** Folders of lib/ on which every process is built. */
const runtime = "runtime|rpc|tls|identity|settings|control|projection";

module.exports = {
  forbidden: [
    {
      name: "no-cycles",
      comment: "Merge the two files, or move what both need to a third one. Type imports count, too.",
      severity: "error",
      from: {},
      to: { circular: true },
    },
    {
      name: "no-unresolved",
      severity: "error",
      from: {},
      to: { couldNotResolve: true },
    },
    {
      name: "no-undeclared-package",
      comment: "Every package that the product imports must be a dependency in package.json.",
      severity: "error",
      from: { pathNot: "^test/(?!lab/)" },
      to: {
        dependencyTypes: ["npm-no-pkg", "npm-unknown", "npm-dev"],
        // The client of Kubernetes is an optional peer, and for the tests also a dev dependency.
        pathNot: "^node_modules/(@types|@kubernetes)/",
      },
    },
    {
      name: "core-imports-nothing",
      severity: "error",
      from: { path: "^lib/core/" },
      to: { pathNot: "^lib/core/" },
    },
    {
      name: "packet-imports-core",
      severity: "error",
      from: { path: "^lib/packet/" },
      to: { pathNot: "^lib/(core|packet)/" },
    },
    {
      name: "dataplane-imports-packet",
      severity: "error",
      from: { path: "^lib/dataplane/" },
      to: { pathNot: "^lib/(core|packet|dataplane)/" },
    },
    {
      name: "objects-import-core",
      severity: "error",
      from: { path: "^lib/objects/" },
      to: { pathNot: "^lib/(core|objects)/" },
    },
    {
      name: "documents-know-no-role",
      severity: "error",
      from: { path: "^lib/documents/" },
      to: { path: "^(manager|mux|agent|cli|test)/|^lib/(?!core|objects|documents)" },
    },
    {
      name: "cli-is-a-client",
      comment:
        "The command line talks to Managers through lib/client, and shares lib/objects and lib/documents with them.",
      severity: "error",
      from: { path: "^(cli|sandbox)/" },
      to: {
        path: "^manager/",
        pathNot: [
          "^manager/settings\\.ts$", // site files contain the Managers' settings, and `snapshot` finds the data folder
          "^manager/(raft/index|(stopped|restored)-replica|stored-log)\\.ts$", // backups and `cluster log` use it
        ],
      },
    },
    {
      name: "pure-imports-pure",
      comment: "A pure folder imports pure folders only: no modules of Node, no packages, no shell folders.",
      severity: "error",
      from: { path: pure },
      to: { pathNot: pure },
    },
    {
      name: "linux-knows-no-role",
      severity: "error",
      from: { path: "^lib/linux/" },
      to: { path: "^(manager|mux|agent|lib/client|cli|sandbox|test)/" },
    },
    {
      name: "runtime-knows-no-role",
      severity: "error",
      from: { path: `^lib/(${runtime})/` },
      to: { path: "^(manager|mux|agent|lib/client|cli|sandbox|test)/" },
    },
    {
      name: "roles-apart-manager",
      comment:
        "Manager, MUX and agent exchange messages only. Code that they share is in core, packet, dataplane, proto or runtime.",
      severity: "error",
      from: { path: "^manager/" },
      to: { path: "^(mux|agent|lib/client|cli|sandbox|test)/" },
    },
    {
      name: "roles-apart-mux",
      severity: "error",
      from: { path: "^mux/" },
      to: { path: "^(manager|agent|lib/client|cli|sandbox|test)/" },
    },
    {
      name: "roles-apart-agent",
      severity: "error",
      from: { path: "^agent/" },
      to: { path: "^(manager|mux|lib/client|cli|sandbox|test)/" },
    },
    {
      name: "client-knows-no-role",
      comment: "Users' programs import it, so it loads only the wire types and the runtime.",
      severity: "error",
      from: { path: "^lib/client/" },
      to: { path: "^(manager|mux|agent|cli|lib/linux|sandbox|test)/" },
    },
    {
      name: "lib-knows-no-program",
      severity: "error",
      from: { path: "^lib/" },
      to: { path: "^(manager|mux|agent|cli|sandbox)/" },
    },
    {
      name: "kubernetes-is-a-client",
      comment: "The controller talks to Managers through lib/client, and nodes join through lib/enrolment.",
      severity: "error",
      from: { path: "^kubernetes/" },
      to: { path: "^(manager|mux|agent|cli|lib/linux|sandbox)/" },
    },
    {
      name: "nothing-imports-kubernetes",
      severity: "error",
      from: { pathNot: "^(kubernetes|test)/" },
      to: { path: "^kubernetes/" },
    },
    {
      name: "nothing-imports-test",
      severity: "error",
      from: { pathNot: "^test/" },
      to: { path: "^test/" },
    },
    {
      name: "raft-core-alone",
      comment: "The Raft core is independent of the data that it replicates.",
      severity: "error",
      from: { path: "^manager/raft/core/" },
      to: { pathNot: "^(lib/core|manager/raft/core)/" },
    },
    {
      name: "raft-knows-no-state",
      severity: "error",
      from: { path: "^manager/raft/" },
      to: { path: "^manager/(state|stages|seda|api|projection|history)/" },
    },
    {
      name: "raft-through-its-index",
      severity: "error",
      from: { path: "^manager/", pathNot: "^manager/raft/" },
      to: { path: "^manager/raft/", pathNot: "^manager/raft/index\\.ts$" },
    },
    {
      name: "state-below-stages",
      severity: "error",
      from: { path: "^manager/state/" },
      to: { path: "^manager/(raft|stages|seda|api|projection|history)/" },
    },
    {
      name: "seda-knows-no-load-balancing",
      severity: "error",
      from: { path: "^manager/seda/" },
      to: { path: "^manager/(?!seda/)" },
    },
    {
      name: "stages-below-api",
      severity: "error",
      from: { path: "^manager/stages/" },
      to: { path: "^manager/api/" },
    },
    {
      name: "wire-types-at-the-edge",
      comment: "Wire types are converted once, where messages arrive.",
      severity: "error",
      from: {
        pathNot: `^(lib/(${runtime}|client|documents|enrolment)|cli|test|proto)/|/(api|control|transport|projection)/`,
      },
      to: { path: "^proto/gen/" },
    },
    {
      name: "sockets-and-databases-in-the-shell",
      comment:
        "Only lib/runtime/, the libraries beside it and entry points open sockets, files and databases; a launcher and the commands of probes start processes; TLS of probes runs over two streams of bytes.",
      severity: "error",
      from: {
        pathNot:
          "^(lib/(runtime|rpc|tls|identity|settings|linux)|(agent|mux)/kernel|mux/routing/bfd|cli|test)/|(^|/)main\\.ts$|^manager/run\\.ts$|^sandbox/launcher|^agent/health/(tls-session|commands)\\.ts$|^kubernetes/(api/(https-api|token-file)\\.ts$|migrate/sources\\.ts$|pods/)",
      },
      to: {
        path: "^(node:)?(net|dgram|tls|http|https|http2|child_process|worker_threads|cluster|fs|fs/promises)$|^node_modules/(level|classic-level|memory-level|@grpc/reflection|grpc-health-check)/",
        dependencyTypesNot: ["type-only"],
      },
    },
  ],
  options: {
    doNotFollow: { path: "^(node_modules|proto/gen)/" },
    exclude: { path: "^(dist|cli/console/page)/" }, // the page runs in a browser
    tsPreCompilationDeps: true, // a type-only import is an import
    tsConfig: { fileName: "tsconfig.json" },
    enhancedResolveOptions: {
      exportsFields: ["exports"],
      conditionNames: ["import", "require", "node", "default", "types"],
      extensions: [".ts", ".js", ".mjs", ".cjs", ".json", ".d.ts"],
    },
  },
};
