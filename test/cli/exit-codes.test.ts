import { describe, expect, it } from "vitest";
import { OBJECT_TYPE_WORDS, TYPE_WORDS } from "../../cli/objects/resource-types.js";
import { createProgress } from "../../cli/terminal/progress.js";
import { AnantaError, type ErrorCode } from "../../lib/core/errors.js";
import { finishesCleanly } from "../kit/finishes-cleanly.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { operator } from "../../lib/client/methods.js";
import { anantaAlone, startAtDesk } from "../site/desk.js";
import { CliSite, type Mischief } from "./cli-site.js";

const POOL = "apiVersion: ananta/v1\nkind: BackendPool\nmetadata: {name: web}\nspec: {members: [{dip: 10.1.0.4}]}\n";
const files = { "pool.yaml": POOL };

const failing =
  (code: ErrorCode): Mischief =>
  () => {
    throw new AnantaError(code, `it says ${code}`);
  };
/** Accepts the request and never answers. */
const silent: Mischief = () => new Promise(() => {});

async function siteWhere(salt: string, mischief: Readonly<Record<number, Mischief>>): Promise<CliSite> {
  const site = await CliSite.start(salt, { managers: 3, hosts: [["10.1.0.4"]] });
  for (const [node, what] of Object.entries(mischief)) site.mischief.set(Number(node), what);
  return site;
}

describe("a change", () => {
  const rows: readonly { readonly title: string; readonly code: ErrorCode; readonly exit: number }[] = [
    { title: "that is refused exits 1", code: "FAILED_PRECONDITION", exit: 1 },
    { title: "that is overloaded away until time is up exits 1", code: "STAGE_OVERLOADED", exit: 1 },
    { title: "that finds no leader exits 4: nothing was done", code: "UNAVAILABLE", exit: 4 },
    { title: "whose leader was lost exits 5: it may have been done", code: "LEADERSHIP_LOST", exit: 5 },
    { title: "whose session expired exits 5", code: "SESSION_EXPIRED", exit: 5 },
    { title: "that broke a replica exits 5", code: "INTERNAL", exit: 5 },
  ];
  it.each(rows)("$title", async ({ title, code, exit }) => {
    const everywhere = failing(code);
    const site = await siteWhere(title, { 1: everywhere, 2: everywhere, 3: everywhere });
    const startMs = site.world.nowMs;
    const run = await site.run("apply -f pool.yaml --timeout 4s", { files });
    expect(run.code).toBe(exit);
    expect(run.out).toBe("");
    expect(run.err).toContain(`it says ${code}`);
    expect(run.err.includes("outcome unknown")).toBe(exit === 5);
    expect(site.world.nowMs - startMs).toBeLessThan(4_500);
    await finishesCleanly(site.world, ["desk"]);
  });

  it("reports the refusal at its deadline, not that the last attempt had too little time", async () => {
    const site = await siteWhere("a last try", {});
    const startMs = site.world.nowMs;
    const refuse: Mischief = () => {
      if (site.world.nowMs - startMs > 3_950) throw new AnantaError("STAGE_OVERLOADED", "it waited 3 ms", {});
      throw new AnantaError("UNAVAILABLE", "the restored cluster knows too little yet");
    };
    site.everywhere(refuse);
    const run = await site.run("apply -f pool.yaml --timeout 4s", { files });
    expect(run.err).toContain("no answer within 4 s; the last one was: the restored cluster knows too little yet");
  });

  it("without an answer exits 5 at its deadline and says what to do", async () => {
    const site = await siteWhere("silent", { 1: silent, 2: silent, 3: silent });
    const startMs = site.world.nowMs;
    const run = await site.run("apply -f pool.yaml --timeout 4s", { files });
    expect(run.code).toBe(5);
    expect(run.err).toContain("The change may or may not have been made.");
    expect(site.world.nowMs - startMs).toBeLessThan(4_500);
  });

  it.each([
    ["rollback pool web", "Repeat it only with --to 1"],
    ["pool switch web", "Look with `ananta pool health web`"],
  ])("that does something else when repeated is not called harmless: ananta %s", async (words, advice) => {
    const site = await siteWhere(words, {});
    await site.run("apply -f pool.yaml", { files });
    await site.run("pool weight web 10.1.0.4 5");
    site.everywhere((method, request) => (/^(Apply|SwitchPool)$/.test(method) ? silent(method, request) : undefined));
    const { code, err } = await site.run(`${words} --timeout 2s`);
    expect(err).toContain(`The change may or may not have been made. ${advice}`);
    expect([code, err.includes("harmless")]).toEqual([5, false]);
  });

  const all = { 1: silent, 2: silent, 3: silent };
  it.each(["flow reset --vip 203.0.113.10", "capture start --vip 203.0.113.10", "capture stop all"])(
    "that needs no log entry exits 5 without an answer: ananta %s",
    async (words) => {
      const site = await siteWhere(words, all);
      expect((await site.run(`${words} --timeout 2s`)).code).toBe(5);
    },
  );

  it("exits 4 if only a question before it got no answer: then nothing was sent", async () => {
    const site = await siteWhere("silent before", all);
    const run = await site.run("vip withdraw 203.0.113.10 --reason test --timeout 2s");
    expect([run.code, run.err.includes("outcome unknown")]).toEqual([4, false]);
  });

  it("stays unknown when one replica was silent and the others report that they did nothing", async () => {
    const site = await siteWhere("unknown stays", { 1: silent, 2: failing("UNAVAILABLE"), 3: failing("UNAVAILABLE") });
    expect((await site.run("apply -f pool.yaml --timeout 3s", { files })).code).toBe(5);
  });

  it("is executed once when its answer is lost and it is sent to another replica with the same origin", async () => {
    const site = await siteWhere("once", {});
    // Replica 1 executes it and dies before it can answer.
    site.amend(operator.apply, (_, replica) => replica === 1 && site.whole.managers.kill(1));
    const run = await site.run("apply -f pool.yaml", { files });
    expect(run).toEqual({ code: 0, out: "backendpool/web created\n", err: "" });
    const calls = site.callsOf(operator.apply);
    expect(calls.slice(0, 2).map(({ replica }) => replica)).toEqual([1, 2]);
    expect(new Set(calls.map(({ request }) => JSON.stringify(request.origin))).size).toBe(1);
  });

  it("succeeds although some replicas are dead, paused or without a leader", async () => {
    const site = await siteWhere("follows", { 2: failing("NOT_LEADER") });
    site.whole.managers.kill(1);
    expect((await site.run("apply -f pool.yaml", { files })).code).toBe(0);
    await site.whole.managers.restart(1);
    site.world.pause("manager-3");
    site.mischief.clear();
    expect((await site.run("get pools")).code).toBe(0);
  });

  it("waits for the retry time of an overloaded replica, then succeeds", async () => {
    let refusals = 0;
    const busy: Mischief = () => {
      if (++refusals < 3) throw new AnantaError("STAGE_OVERLOADED", "busy", { retryAfterMs: 300 });
    };
    const site = await siteWhere("busy", { 1: busy, 2: busy, 3: busy });
    const startMs = site.world.nowMs;
    expect((await site.run("apply -f pool.yaml", { files })).code).toBe(0);
    expect(site.world.nowMs - startMs).toBeGreaterThan(600);
  });
});

describe("a read", () => {
  it("that is refused exits 1", async () => {
    const site = await CliSite.start("read refused");
    expect(await site.run("get vip web")).toEqual({
      code: 1,
      out: "",
      err: 'error: Vip "web" does not exist in tenant "default" (NOT_FOUND)\n',
    });
  });

  it("without an answer in time exits 4, never 5, and says how long it waited", async () => {
    const site = await siteWhere("read silent", { 1: silent, 2: silent, 3: silent });
    const run = await site.run("get vips --timeout 2s");
    expect(run.code).toBe(4);
    expect(run.err).toMatch(/no answer within (2|1\.9) s; the last one was/);
  });

  it("exits 4 at once when no process listens, and says how to set other endpoints", async () => {
    const site = await CliSite.start("read nobody");
    const startMs = site.world.nowMs;
    const run = await site.run("get vips --endpoints manager-1:1,manager-1:2");
    expect(run).toEqual({
      code: 4,
      out: "",
      err: "error: nothing listens at manager-1:1, manager-1:2; is Ananta running there? (--endpoints or ANANTA_ENDPOINTS name others) (UNAVAILABLE)\n",
    });
    expect(site.world.nowMs - startMs).toBeLessThan(500);
    expect((await site.run("status --endpoints manager-1:1")).code).toBe(4);
  });

  it("names the commands that make a site when no endpoints were given", async () => {
    const world = new VirtualWorld({ seed: testSeed("no site") });
    world.env("127.0.0.1");
    const { code, err } = await world.run(startAtDesk(world, "status", { variables: { ANANTA_ENDPOINTS: "" } }));
    expect([code, err]).toEqual([
      4,
      expect.stringMatching(/^error: nothing listens.*\n.*ananta init.*join.*npm start/),
    ]);
  });

  it("exits 4 at once when another kind of server listens, and says so", async () => {
    const stranger: Mischief = () => {
      throw new AnantaError("UNAVAILABLE", "what listens at manager-1:7400 does not speak gRPC", { foreign: true });
    };
    const site = await siteWhere("stranger", { 1: stranger });
    const startMs = site.world.nowMs;
    const run = await site.run("get vips --endpoints manager-1:7400");
    expect(run.code).toBe(4);
    expect(run.err).toContain("does not speak gRPC; is Ananta running there?");
    expect(site.world.nowMs - startMs).toBeLessThan(500);
  });
});

describe("replicas that do not accept this program's certificate", () => {
  const untrusted: Mischief = () => {
    throw new AnantaError("UNAUTHENTICATED", "manager/1 accepts only TLS", { tls: true });
  };

  it("make it exit 1 at once with their reason, said once", async () => {
    const site = await siteWhere("untrusted", { 1: untrusted, 2: untrusted, 3: untrusted });
    const startMs = site.world.nowMs;
    const error = "error: manager/1 accepts only TLS; likewise 2 more of the endpoints (UNAUTHENTICATED)\n";
    expect(await site.run("get vips")).toEqual({ code: 1, out: "", err: error });
    expect(await site.run("status")).toEqual({ code: 1, out: "", err: error });
    expect(site.world.nowMs - startMs).toBeLessThan(500);
  });

  it("are passed over while another one accepts it", async () => {
    const site = await siteWhere("one trusts", { 1: untrusted, 2: untrusted });
    expect((await site.run("apply -f pool.yaml", { files })).code).toBe(0);
  });
});

describe("a wrong command line exits 2 and says what is expected", () => {
  const rows: readonly { readonly words: string; readonly says: string }[] = [
    { words: "", says: "Usage: ananta" },
    { words: "gett vips", says: "error: unknown command 'gett'" },
    { words: "get", says: "error: missing required argument 'target'" },
    { words: "get vipz", says: 'error: "vipz" is not a type; did you mean "vip"?' },
    {
      words: "get services",
      says: `error: "services" is not a type; use one of ${TYPE_WORDS}`,
    },
    { words: "get vip/", says: 'error: "vip/" is not TYPE/NAME; write for example vip/web' },
    { words: "get vips -o xml", says: "Allowed choices are table, wide, json, yaml, name." },
    {
      words: "get vips --timeout soon",
      says: 'error: --timeout: "soon" is not a time span; write for example 500ms, 10s or 1m',
    },
    {
      words: "get vips --endpoints nowhere",
      says: 'error: --endpoints: "nowhere" is not host:port; write for example 127.0.0.1:7401,127.0.0.1:7402',
    },
    {
      words: "get muxes -w",
      says: `error: a mux cannot be watched; only ${OBJECT_TYPE_WORDS} can`,
    },
    { words: "get vip web -A", says: "error: a name belongs to one tenant: give --tenant, not --all-tenants" },
    { words: "vip show web -A", says: "error: a name belongs to one tenant: give --tenant, not --all-tenants" },
    { words: "pool health web -A", says: "error: a name belongs to one tenant: give --tenant, not --all-tenants" },
    { words: "flow explain sctp 1.2.3.4:1 1.2.3.4:2", says: 'error: "sctp" is not a protocol; use tcp or udp' },
    { words: "snat list --dip here", says: 'error: --dip: "here" is not an IP address' },
    { words: "explain vip.spec.ruels", says: 'error: vip.spec has no field "ruels"; did you mean "rules"?' },
    { words: "completion csh", says: "Allowed choices are bash, zsh, fish." },
  ];
  it.each(rows)("ananta $words", async ({ words, says }) => {
    const run = await anantaAlone(words);
    expect(run.code).toBe(2);
    expect(run.out).toBe("");
    expect(run.err).toContain(says);
  });

  it("but --help succeeds", async () => {
    for (const words of ["--help", "help get", "snat list --help"]) {
      const run = await anantaAlone(words);
      expect(run.code).toBe(0);
      expect(run.out).toContain("Usage: ananta");
      expect(run.err).toBe("");
    }
  });
});

describe("a progress line", () => {
  it("shows on a terminal what the program waits for, and is removed at the end", async () => {
    const site = await siteWhere("progress", { 1: silent, 2: silent });
    const run = await site.run("get pools", { isTty: true });
    expect(run.err).toContain("\r\x1b[Kasking manager-1:7400 ... 0 s\r\x1b[Kasking manager-1:7400 ... 1 s\r");
    expect(run.err).toContain("asking manager-2:7400 (");
    expect(run.err.split("\r\x1b[K").at(-1)).toBe('no BackendPool in tenant "default"\n');
  });

  it("fits into a narrow window, so that it can be cleared", async () => {
    const world = new VirtualWorld({ seed: testSeed("narrow") });
    const written: string[] = [];
    const err = { write: (text: string) => void written.push(text), isTty: true, columns: 30 };
    const progress = createProgress({ env: world.env("desk"), err });
    progress.show("asking manager-1:7400 (nothing listens there)");
    await world.advance(1_000);
    progress.clear();
    expect(written).toEqual(["\r\x1b[Kasking manager-1:7400 ... 0 s", "\r\x1b[K"]);
  });

  it("is not written for scripts", async () => {
    const site = await siteWhere("no progress", { 1: silent });
    expect((await site.run("get pools")).err).toBe('no BackendPool in tenant "default"\n');
  });
});
