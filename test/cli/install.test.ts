/** `init`, `join`, `leave` and `restart` on a simulated server. `npm run lab -- install` runs them on real ones. */
import { describe, expect, test } from "vitest";
import { agentSettings } from "../../agent/settings.js";
import { AnantaError } from "../../lib/core/errors.js";
import { warning } from "../../lib/linux/check/finding.js";
import { managerSettings } from "../../manager/settings.js";
import { muxSettings } from "../../mux/settings.js";
import { FakeServer, link } from "./fake-server.js";

const INIT = "init --addresses 10.0.0.50-10.0.0.59";
const JOIN = "join 10.0.0.1 TOKEN";
const SETUP = "/etc/ananta/setup.json";
const MANAGER_DATA = "/var/lib/ananta/manager/data";

/** All that a later command or boot can see. Keys differ from run to run. */
const stateOf = ({ files, running, inNetwork, site }: FakeServer) => ({
  files: Object.fromEntries([...files].filter(([path]) => !path.endsWith(".key"))),
  running: [...running].sort(),
  inNetwork: [...inNetwork].sort(),
  members: [...site.members.keys()],
  drain: site.drain,
});
const BARE = stateOf(new FakeServer());

async function after(...lines: readonly string[]): Promise<FakeServer> {
  const server = new FakeServer();
  for (const line of lines) expect(await server.run(line)).toMatchObject({ code: 0, err: "" });
  server.changes.length = 0;
  return server;
}

const settingsOf = ({ files }: FakeServer, program: string): Record<string, unknown> =>
  JSON.parse(files.get(`/etc/ananta/${program}.json`) ?? "null") as Record<string, unknown>;

const refusing = (change: string) => (text: string) =>
  text === change ? new AnantaError("UNAVAILABLE", "it refuses") : null;

describe("init", () => {
  test("starts a site without a router, and prints the next commands", async () => {
    const server = new FakeServer();
    const { code, out } = await server.run(INIT);
    expect(code).toBe(0);
    expect(out).toContain("web1 serves as Manager, MUX and host at 10.0.0.11 (eth0).");
    expect(out).toContain("\n  ananta join 10.0.0.11 TOKEN\n");
    expect(stateOf(server)).toMatchObject({ running: ["agent", "manager", "mux"], members: ["web1"] });
    expect(server.files.get(MANAGER_DATA)).toBe("ANANTA_BOOTSTRAP=true");
    expect(server.site.addresses).toEqual(["10.0.0.50-10.0.0.59"]);
    expect(settingsOf(server, "mux")).toMatchObject({ tls: "required", routes: { kind: "layer2" } });
    expect(server.files.get("/etc/systemd/system/ananta-mux.service")).toContain("StateDirectory=ananta/server-mux\n");
  });

  test.each([INIT, `${INIT} --router 10.0.0.1`, JOIN])(
    "writes settings that the processes accept: %s",
    async (line) => {
      const server = await after(line);
      for (const [program, schema] of Object.entries({
        manager: managerSettings,
        mux: muxSettings,
        agent: agentSettings,
      }))
        expect(schema.strict().safeParse(settingsOf(server, program)).error).toBeUndefined();
    },
  );

  test("with a router prints its side, does not wait for it, and lets other servers inherit it", async () => {
    const first = new FakeServer();
    first.notReady = { mux: { routes: "no session", path: "lost" } };
    const { code, out } = await first.run(
      "init --addresses 203.0.113.8-203.0.113.15,2001:db8::/120 --router 10.0.0.1 --asn 65001",
    );
    expect(code).toBe(0);
    expect(out).toContain("neighbor 10.0.0.11 as 65001;");
    expect(out).toContain("ipv4 { import where net ~ [ 203.0.113.8/29{32,32} ]; export none; };");
    expect(out).toContain("ipv6 prefix-list vips permit 2001:db8::/120 ge 128");
    const second = new FakeServer();
    second.interfaces = [link("eth0", "10.0.7.12")];
    second.site.setup = first.site.setup = (
      JSON.parse(first.files.get("/var/lib/ananta/server/server.json")!) as { setup: string }
    ).setup;
    expect((await second.run(JOIN)).out).toContain("neighbor 10.0.7.12 remote-as 65001");
    expect(settingsOf(second, "mux")["routes"]).toEqual({
      kind: "bgp",
      asn: 65_001,
      routers: [{ address: "10.0.0.1", asn: 64_512 }],
    });
  });

  test.each([
    [`${INIT} --interface eth0`, { "10.0.0.50": "eth1" }, "eth0"],
    [INIT, { "10.0.0.50": "eth1", "128.0.0.0": "eth0" }, "eth1"],
    [INIT, { "128.0.0.0": "eth1" }, "eth1"],
    ["join 10.0.0.1:7400 TOKEN", { "10.0.0.1": "eth1", "128.0.0.0": "eth0" }, "eth1"],
  ])("%s with the routes %j uses %s", async (line, routes, wanted) => {
    const server = Object.assign(new FakeServer(), {
      routes,
      interfaces: [link("eth0", "10.0.0.11"), link("eth1", "10.0.0.21")],
    });
    await server.run(line);
    expect(settingsOf(server, "mux")["io"]).toEqual({ kind: "xdp", interface: wanted });
  });

  test("a second time changes neither the pool nor settings that were edited", async () => {
    const server = await after(INIT);
    server.site.addresses = ["10.0.0.70"];
    server.files.set(
      "/etc/ananta/manager.json",
      JSON.stringify({ ...settingsOf(server, "manager"), logLevel: "debug" }),
    );
    const before = stateOf(server);
    for (const line of [INIT, "init"]) expect((await server.run(line)).out).toContain("ananta join");
    expect([stateOf(server), server.site.addresses]).toEqual([before, ["10.0.0.70"]]);
  });

  test.each([
    [{ findings: [warning("forwarding", "on", "sysctl")] }, "forwarding: on; run: sysctl"],
    [{ interfaces: [link("eth0", "10.0.1.11")] }, "10.0.0.50-10.0.0.59 is in no subnet of eth0"],
    [{ outputs: { "iptables-save": ":INPUT DROP [0:0]\n:ufw-user-input" } }, "run: ufw allow 7100,7400/tcp"],
    [{ outputs: { nft: "table inet firewalld {" } }, "firewall-cmd --permanent --add-port={7100,7400}/tcp"],
    [{ outputs: { nft: "type filter hook input priority filter; policy drop;" } }, "7100 and 7400; let them pass"],
    [{ outputs: { nft: "hook input priority 0; policy drop;\ntcp dport { 7100, 7400 } accept" } }, null],
  ])("on a server with %j warns once: %s", async (facts, text) => {
    const { code, err } = await Object.assign(new FakeServer(), facts).run(INIT);
    expect(code).toBe(0);
    expect(err.split("\n").slice(0, -1)).toEqual(text === null ? [] : [expect.stringContaining(text)]);
  });

  test("without systemd prints how to start the processes, and a second run finishes", async () => {
    const server = Object.assign(new FakeServer(), { hasSystemd: false });
    const first = await server.run(INIT);
    expect(first.code).toBe(3);
    expect(first.out).toContain("  ANANTA_BOOTSTRAP=true ananta-manager --config /etc/ananta/manager.json");
    expect([...server.files.keys()].filter((path) => /systemd|sysusers/.test(path))).toEqual([]);
    for (const program of ["manager", "mux"]) server.start(program, "ANANTA_BOOTSTRAP=true");
    expect((await server.run(INIT)).out).toMatch(/:\n {2}ananta-agent --config \S+\n$/);
    server.start("agent");
    expect((await server.run(INIT)).code).toBe(0);
    expect(server.site.addresses).toHaveLength(1);
  });
});

describe("join", () => {
  test.each([
    ["", ["agent", "manager", "mux"]],
    [" --roles host", ["agent"]],
    [" --roles mux,manager", ["manager", "mux"]],
  ])("%s starts %j", async (options, programs) => {
    expect(stateOf(await after(JOIN + options)).running).toEqual(programs);
  });

  test("takes the other roles if other servers use up the token's Managers after its dry run", async () => {
    const server = new FakeServer();
    server.failure = () => {
      server.site.tokenRoles = ["mux", "host"]; // at its first change
      return null;
    };
    expect(await server.run(JOIN)).toMatchObject({ code: 0 });
    expect(stateOf(server).running).toEqual(["agent", "mux"]);
    expect(JSON.parse(server.files.get(SETUP)!)).toMatchObject({ roles: ["mux", "host"] });
  });

  test("again starts a Manager on an empty folder when the site has a new seat for it", async () => {
    const server = new FakeServer();
    server.site.nodeId = 0;
    await server.run(JOIN);
    expect(stateOf(server).running).toEqual(["agent", "mux"]);
    for (const nodeId of [6, 7]) {
      server.site.nodeId = nodeId;
      await server.run(JOIN);
      expect([settingsOf(server, "manager")["nodeId"], server.files.get(MANAGER_DATA)]).toEqual([
        nodeId,
        "ANANTA_JOIN=true",
      ]);
      server.files.set(MANAGER_DATA, "used");
    }
  });

  test("keeps its key when the site's answer is lost, and gets its name at the next try", async () => {
    const server = new FakeServer();
    server.failure = (text) => (text === "write record" ? new AnantaError("LEADERSHIP_LOST", "no answer") : null);
    expect((await server.run(JOIN)).code).toBe(5);
    server.failure = () => null;
    expect((await server.run(JOIN)).code).toBe(0);
  });

  test("stays unfinished if the site dies meanwhile, and then goes on with the same key", async () => {
    const server = new FakeServer();
    server.notReady = { manager: { leader: "none is known" } };
    server.failure = refusing("ask to leave");
    expect((await server.run(JOIN)).err).toContain("the setup is unfinished");
    const members = [...server.site.members];
    Object.assign(server, { notReady: {}, failure: () => null });
    expect([(await server.run(JOIN)).code, [...server.site.members]]).toEqual([0, members]);
  });

  test("reads the token from standard input", async () => {
    expect(stateOf(await after("join 10.0.0.1 -")).members).toEqual(["web1"]);
  });

  test("gives the first server a new Manager, after which it is a server like the others", async () => {
    const server = await after(INIT, JOIN);
    expect([settingsOf(server, "manager")["nodeId"], server.files.get(MANAGER_DATA)]).toEqual([2, "ANANTA_JOIN=true"]);
    expect((await server.run(INIT)).err).toContain('by "ananta join"');
  });

  test("with a name that is taken writes nothing", async () => {
    const server = new FakeServer();
    server.site.members.set("web1", "another key");
    expect([(await server.run(JOIN)).code, server.changes]).toEqual([1, []]);
    expect((await server.run(`${JOIN} --name web2`)).code).toBe(0);
  });
});

describe.each([INIT, JOIN])("%s", (line) => {
  /** The site of a founder ends with its data. */
  const leftOf = (server: FakeServer) => ({ ...stateOf(server), ...(line === INIT ? { members: [] } : {}) });

  test("with --dry-run prints the files that it then writes, and changes nothing", async () => {
    const server = new FakeServer();
    const { out } = await server.run(`${line} --dry-run`);
    expect(server.changes).toEqual([]);
    await server.run(line);
    const written = [...server.files].filter(
      ([path, text]) => path.startsWith("/etc/") && path !== SETUP && text !== "",
    );
    expect(written).toHaveLength(11);
    for (const [path, text] of written) expect(out).toContain(`# ${path}\n${text}`);
  });

  test("is finished by a second run, or undone by leave, after a loss of power at any step", async () => {
    const whole = new FakeServer();
    await whole.run(line);
    expect(whole.changes.length).toBeGreaterThan(20);
    for (let steps = 0; steps < whole.changes.length; steps++)
      for (const next of [line, "leave --force"]) {
        const server = Object.assign(new FakeServer(), { powerFor: steps });
        expect((await server.run(line)).code).not.toBe(0);
        server.boot();
        const place = `${next} before ${whole.changes[steps]}`;
        expect((await server.run(next)).code, place).toBe(0);
        if (next === line) expect(stateOf(server), place).toEqual(stateOf(whole));
        else expect(leftOf(server), place).toEqual(BARE);
      }
  });

  test("leaves a bare server when any step fails", async () => {
    const whole = new FakeServer();
    await whole.run(line);
    for (const [step, change] of whole.changes.entries()) {
      const server = new FakeServer();
      let count = 0;
      server.failure = (text) =>
        text !== "ask to leave" && count++ === step ? new AnantaError("UNAVAILABLE", "no") : null;
      expect((await server.run(line)).code, change).not.toBe(0);
      expect(leftOf(server), change).toEqual(BARE);
    }
  });

  test("succeeds at the next try after a loss of power while it undoes a failure", async () => {
    const failing = (powerFor: number) =>
      Object.assign(new FakeServer(), { powerFor, failure: refusing("systemctl start ananta-mux.service") });
    const [whole, undone] = [await after(line), failing(Infinity)];
    await undone.run(line);
    for (let steps = 0; steps <= undone.changes.length; steps++) {
      const server = failing(steps);
      await server.run(line);
      server.failure = () => null;
      server.boot();
      expect((await server.run(line)).code).toBe(0);
      expect(stateOf(server)).toEqual(stateOf(whole));
    }
  });

  test.each([
    "/etc/systemd/system/ananta-mux.service",
    "/var/lib/ananta/manager-2/log",
    "/var/lib/ananta/server/ca.key",
  ])("does not touch a server that has %s", async (path) => {
    const server = new FakeServer();
    server.files.set(path, "by hand");
    expect([(await server.run(line)).code, (await server.run("leave --force")).code]).toEqual([1, 0]);
    expect(server.changes).toEqual([]);
  });

  test("says when the server was set up already", async () => {
    const server = new FakeServer();
    expect((await server.run(line)).out).toMatch(/^web1 serves as /);
    expect((await server.run(line)).out).toMatch(/^web1 was set up already, and serves as /);
  });

  test("does not undo a server that an earlier run has set up", async () => {
    const server = await after(line);
    const before = stateOf(server);
    server.notReady = { manager: { leader: "none is known" } };
    expect((await server.run(line)).code).toBe(1);
    expect(stateOf(server)).toEqual(before);
  });

  test("is undone by leave, also after a loss of power at any of its steps", async () => {
    const whole = await after(line);
    await whole.run("leave");
    for (let steps = 0; steps <= whole.changes.length; steps++) {
      const server = Object.assign(await after(line), { powerFor: steps });
      await server.run("leave");
      server.boot();
      expect((await server.run("leave")).code).toBe(0);
      expect(leftOf(server), whole.changes[steps]).toEqual(BARE);
    }
  });
});

describe("leave", () => {
  test("drains, hands the VIPs over, and tells the site while its Manager runs", async () => {
    const server = await after(JOIN);
    await server.run("leave");
    expect(server.changes.slice(0, 4)).toEqual([
      "drain",
      "systemctl stop ananta-mux.service",
      "systemctl stop ananta-agent.service",
      "leave",
    ]);
  });

  test("says what the site survives afterwards, and how to clean up its pools", async () => {
    const { out } = await (await after(JOIN)).run("leave");
    expect(out.split("\n").slice(1, -1)).toEqual([
      "Without web1, the site survives: traffic: the loss of any one server; changes: not the loss of web2",
      "Pools still list web1. Unless it joins again, run on a server of the site:",
      "  ananta pool remove web 10.0.0.11 -t bank",
    ]);
  });

  test("names the commands that tell so if it may not ask, or gets no answer", async () => {
    const unanswered = Object.assign(await after(JOIN), { failure: refusing("ask for the outlook") });
    for (const server of [await after(`${JOIN} --roles host`), unanswered]) {
      const { code, out } = await server.run("leave");
      expect([code, out]).toEqual([0, expect.stringMatching(/ananta status\n.*pool remove POOL 10.0.0.11\n$/)]);
    }
  });

  test("lets the server serve again if the site refuses", async () => {
    const server = await after(JOIN);
    const before = stateOf(server);
    server.failure = refusing("leave");
    expect((await server.run("leave")).code).toBe(4);
    expect(stateOf(server)).toEqual(before);
  });

  test("needs --force without the site, and then names the command that tells it", async () => {
    const server = await after(JOIN);
    server.failure = refusing("ask to leave");
    expect([(await server.run("leave")).err, server.changes]).toEqual([expect.stringContaining("--force"), []]);
    expect((await server.run("leave --force")).out).toContain("ananta server remove web1");
    expect(stateOf(server)).toEqual({ ...BARE, members: ["web1"] });
  });

  test("keeps backups and files of others, and with --dry-run everything", async () => {
    const server = await after(INIT);
    const others = ["/etc/ananta/bgp-password", "/var/lib/ananta/backups/1.snap"];
    for (const path of others) server.files.set(path, "");
    expect((await server.run("leave --dry-run")).out).toContain("would remove /var/lib/ananta/manager\n");
    expect(server.changes).toEqual([]);
    await server.run("leave");
    expect([...server.files.keys()]).toEqual([...Object.keys(BARE.files), ...others]);
  });

  test("with --force cleans up a server whose record is damaged", async () => {
    const server = await after(JOIN);
    server.files.set(SETUP, "{");
    await server.run("leave --force");
    expect(stateOf(server)).toEqual({ ...BARE, members: ["web1"] });
  });
});

describe("restart", () => {
  const stepsOf = ({ changes }: FakeServer): readonly string[] =>
    changes.flatMap((change) => /^(?:systemctl restart ananta-(\w+)|(\w*drain))/.exec(change)?.slice(1).join("") ?? []);

  const edit = ({ files }: FakeServer, program: string, change: object): void => {
    const path = `/etc/ananta/${program}.json`;
    files.set(path, JSON.stringify({ ...(JSON.parse(files.get(path)!) as object), ...change }));
  };

  test.each<readonly [string, (server: FakeServer) => unknown]>([
    ["mux would not start: tableMegabytes: Too small", (server) => edit(server, "mux", { tableMegabytes: 1 })],
    ["agent would not start: dip: unknown setting; did you mean dips?", (server) => edit(server, "agent", { dip: [] })],
    ["manager.json:1: this is not JSON", ({ files }) => files.set("/etc/ananta/manager.json", "{")],
    ["ananta-mux would not start", (server) => (server.failure = refusing("resolve mux"))],
  ])("changes nothing if it must say: %s", async (text, spoil) => {
    const server = await after(JOIN);
    spoil(server);
    const { code, err } = await server.run("restart");
    expect([code, server.changes]).toEqual([1, []]);
    expect(err).toContain(text);
  });

  test("restarts the agent of a drained host, and brings the units up to date", async () => {
    const server = await after(JOIN);
    const before = stateOf(server);
    server.files.set("/etc/systemd/system/ananta-mux.service", "of an older build");
    expect((await server.run("restart")).code).toBe(0);
    expect(stepsOf(server)).toEqual(["manager", "drain", "agent", "undrain", "mux"]);
    expect(stateOf(server)).toEqual(before);
  });

  test.each([{ canSpare: false }, { drain: "new disks" }])("does not touch the drain with %j", async (facts) => {
    const server = await after(JOIN);
    Object.assign(server.site, facts);
    await server.run("restart");
    expect(stepsOf(server)).toEqual(["manager", "agent", "mux"]);
  });

  test("does not try to drain a server that is no operator", async () => {
    const server = await after(`${JOIN} --roles mux,host`);
    expect([(await server.run("restart")).err, stepsOf(server)]).toEqual(["", ["agent", "mux"]]);
  });

  test("works without a majority of the Managers", async () => {
    const server = await after(JOIN);
    server.notReady = { manager: { leader: "none is known" } };
    server.failure = refusing("drain");
    const { code, err } = await server.run("restart");
    expect([code, err]).toEqual([0, expect.stringContaining("cannot be drained")]);
  });

  test.each(["manager", "agent", "mux"])(
    "fails again while the %s fails a check since its restart",
    async (program) => {
      const server = await after(JOIN);
      const before = stateOf(server);
      server.failure = (change) => {
        if (change.includes(`restart ananta-${program}`)) server.notReady = { [program]: { leader: "none is known" } };
        return null;
      };
      expect([(await server.run("restart")).code, (await server.run("restart")).code]).toEqual([1, 1]);
      Object.assign(server, { failure: () => null, notReady: {} });
      expect([(await server.run("restart")).code, stateOf(server)]).toEqual([0, before]);
    },
  );

  test("does not excuse a check that has passed since an unfinished restart", async () => {
    const server = await after(JOIN);
    const notReady = { manager: { leader: "none is known" } };
    Object.assign(server, { notReady, failure: refusing("systemctl restart ananta-agent.service") });
    expect((await server.run("restart")).code).toBe(1);
    server.notReady = {};
    server.failure = (change) => {
      if (change.includes("restart ananta-manager")) server.notReady = notReady;
      return null;
    };
    expect((await server.run("restart")).code).toBe(1);
  });

  test("still excuses a check that a new fault hides since an unfinished restart", async () => {
    const server = await after(JOIN);
    const notReady = { mux: { path: "the router does not deliver" } };
    Object.assign(server, { notReady, failure: refusing("systemctl restart ananta-agent.service") });
    expect((await server.run("restart")).code).toBe(1);
    server.notReady = { mux: { view: "it has none" } };
    server.failure = (change) => {
      if (change.includes("restart ananta-mux")) server.notReady = notReady;
      return null;
    };
    expect((await server.run("restart")).code).toBe(0);
  });

  test("ends its own drain after a loss of power, or an agent that does not start", async () => {
    const server = Object.assign(await after(JOIN), { powerFor: 7 });
    await server.run("restart");
    server.boot();
    expect(server.site.drain).not.toBeNull();
    server.failure = refusing("systemctl restart ananta-agent.service");
    expect([(await server.run("restart")).code, server.site.drain]).toEqual([1, null]);
  });

  test("takes no line for a unit from the settings", async () => {
    const server = await after(JOIN);
    edit(server, "mux", { dataFolder: "/a\nExecStartPre=+/bin/false" });
    const { code, err } = await server.run("restart");
    expect([code, err]).toEqual([1, expect.stringMatching(/nothing was restarted.*dataFolder.*control character/)]);
    expect(server.files.get("/etc/systemd/system/ananta-mux.service")).not.toContain("/bin/false");
  });
});
