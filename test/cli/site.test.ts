/** `ananta site render`: files for all servers, written without losing changes made by hand. */
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parse } from "yaml";
import { agentSettings } from "../../agent/settings.js";
import { managerSettings } from "../../manager/settings.js";
import { muxSettings } from "../../mux/settings.js";
import { readSettings } from "../../lib/settings/settings.js";
import { anantaAlone, type Run } from "../site/desk.js";
import { CLUSTER_ID, SITE_FILE } from "./site-file.js";

const LIST = "out/rendered.sha256";
const MUX = "out/lb1/etc/ananta/mux.json";

/** Runs `ananta site render` on these files, which it changes. */
const render = (files: Record<string, string>, options = ""): Promise<Run> =>
  anantaAlone(`site render site.yaml --out out ${options}`, { files });

async function rendered(text = SITE_FILE): Promise<Record<string, string>> {
  const files = { "site.yaml": text };
  expect(await render(files)).toMatchObject({ code: 0, err: "" });
  return files;
}

const settingsIn = (files: Record<string, string>, path: string): Record<string, unknown> =>
  JSON.parse(files[path] ?? "") as Record<string, unknown>;

describe("ananta site render", () => {
  test("writes settings that the processes accept, and that YAML readers read as the same", async () => {
    const files = await rendered();
    const schemas = { manager: managerSettings, mux: muxSettings, agent: agentSettings };
    const found = Object.entries(files).filter(([path]) => path.endsWith(".json"));
    expect(found).toHaveLength(7);
    for (const [path, text] of found) {
      const program = /(\w+)\.json$/.exec(path)?.[1] as keyof typeof schemas;
      const values = JSON.parse(text) as Record<string, unknown>;
      const argv = Object.entries(values).flatMap(([key, value]) => [
        `--${key}`,
        typeof value === "string" ? value : JSON.stringify(value),
      ]);
      expect(readSettings(schemas[program], { argv, env: {} })).toMatchObject({ clusterId: CLUSTER_ID });
      for (const version of ["1.1", "1.2"] as const) expect(parse(text, { version })).toEqual(values);
    }
  });

  test("switches a listener off when its setting is null", async () => {
    const files = await rendered(`${SITE_FILE}\nmanagers: { opsAddress: null }\nbackups:\n`);
    expect(settingsIn(files, "out/ctl2/etc/ananta/manager.json")["opsAddress"]).toBeNull();
  });

  test("gives each process the addresses of the others", async () => {
    const files = await rendered();
    const managers = ["10.0.0.21:7400", "10.0.0.22:7400", "10.0.0.23:7400"];
    expect(settingsIn(files, MUX)).toMatchObject({
      name: "lb1",
      managers,
      io: { kind: "xdp", interface: "eth0" },
      routes: { kind: "bgp", asn: 64_513, routers: [{ address: "10.0.0.1", asn: 64_512 }] },
    });
    expect(settingsIn(files, "out/ctl2/etc/ananta/manager.json")).toMatchObject({
      nodeId: 2,
      replicas: managers.map((apiAddress, at) => ({ nodeId: at + 1, apiAddress })),
    });
    expect(settingsIn(files, "out/web1/etc/ananta/agent.json")).toMatchObject({ managers, dips: [{ nic: "veth7" }] });
  });

  test("lets one MUX announce in another way than the others", async () => {
    const files = await rendered(
      SITE_FILE.replace("roles: [mux] }", "roles: [mux], mux: { routes: { kind: kernel } } }"),
    );
    expect(settingsIn(files, MUX)["routes"]).toEqual({ kind: "kernel" });
    expect(settingsIn(files, "out/all3/etc/ananta/mux.json")["routes"]).toMatchObject({ kind: "bgp", asn: 64_513 });
  });

  test("requires TLS everywhere, and has the commands for every certificate", async () => {
    const files = await rendered();
    for (const path of Object.keys(files).filter((name) => name.endsWith(".json")))
      expect(settingsIn(files, path)).toMatchObject({
        tls: "required",
        certificates: expect.stringMatching(/^\/etc/) as string,
      });
    expect(files["out/certificates.sh"]?.split("\n").filter((line) => line.startsWith("create "))).toEqual([
      "create manager/1 ctl1/etc/ananta/certificates/manager",
      "create manager/2 ctl2/etc/ananta/certificates/manager",
      "create manager/3 all3/etc/ananta/certificates/manager",
      "create mux/all3 all3/etc/ananta/certificates/mux",
      "create host/all3 all3/etc/ananta/certificates/agent",
      "create mux/lb1 lb1/etc/ananta/certificates/mux",
      "create host/web1 web1/etc/ananta/certificates/agent",
    ]);
    const plain = await rendered(`tls: off\n${SITE_FILE}`);
    expect(settingsIn(plain, "out/ctl1/etc/ananta/manager.json")).toMatchObject({ tls: "off", insecure: true });
    expect(plain["out/certificates.sh"]).toBeUndefined();
  });

  test("makes certificates that are missing, and with --overwrite all", async () => {
    const script = (await rendered())["out/certificates.sh"] ?? "";
    const folder = mkdtempSync(join(tmpdir(), "ananta-site-"));
    try {
      writeFileSync(join(folder, "ananta"), '#!/bin/sh\necho "$@"\n', { mode: 0o755 });
      mkdirSync(join(folder, "lb1/etc/ananta/certificates/mux"), { recursive: true });
      writeFileSync(join(folder, "lb1/etc/ananta/certificates/mux/node.crt"), "");
      writeFileSync(join(folder, "certificates.sh"), script);
      const run = (...args: readonly string[]): readonly string[] => {
        const env = { ...process.env, PATH: `${folder}:${process.env["PATH"] ?? ""}` };
        const options = { cwd: folder, env, encoding: "utf8" } as const;
        return execFileSync("sh", ["./certificates.sh", ...args], options)
          .trim()
          .split("\n");
      };
      const missing = run();
      expect(missing).toHaveLength(1 + 6); // the CA, and all processes but the MUX on lb1
      expect(missing.join()).not.toMatch(/mux\/lb1|--overwrite/);
      expect(run("--overwrite")).toContain("certs create mux/lb1 --out ./lb1/etc/ananta/certificates/mux --overwrite");
    } finally {
      rmSync(folder, { recursive: true });
    }
  });

  test("prefers settings of a server to those of its role, and adds them to those of the site", async () => {
    const text = SITE_FILE.replace(
      "routes: { asn: 64513, bfd: {} }",
      "{ ipv6: false, routes: { asn: 64513 }, io: { mtu: 9000 } }",
    )
      .replace("muxes:\n ", "muxes:")
      .replace("roles: [mux] }", "roles: [mux], interface: bond0, mux: { ipv6: true, io: { fast: false } } }");
    const files = await rendered(text);
    expect(settingsIn(files, MUX)).toMatchObject({ ipv6: true, io: { interface: "bond0", mtu: 9_000, fast: false } });
    expect(settingsIn(files, "out/all3/etc/ananta/mux.json")).toMatchObject({ ipv6: false, io: { interface: "eth0" } });
  });

  test("writes the same bytes again, and then says that nothing changed", async () => {
    const files = await rendered();
    const first = { ...files };
    expect((await render(files)).out).toBe("out: 0 files written or removed, 27 unchanged\n");
    expect(files).toEqual(first);
  });

  test("names what a change of the site file changes, and removes files of servers that are gone", async () => {
    const files = await rendered();
    files["site.yaml"] = SITE_FILE.replace(/ {2}- \{ name: lb1.*\n/, "").replace(
      "dips: [{ address: 10.1.1.1",
      "dips: [{ address: 10.1.1.2",
    );
    const { out, code } = await render(files);
    expect(code).toBe(0);
    expect(out).toBe(`changed   out/web1/etc/ananta/agent.json
changed   out/certificates.sh
removed   out/lb1/etc/sysusers.d/ananta.conf
removed   out/lb1/etc/ananta/mux.json
removed   out/lb1/etc/systemd/system/ananta-mux.service
out: 5 files written or removed, 22 unchanged
`);
    expect(files[MUX]).toBeUndefined();
  });

  test.each(["changed", "removed"])("keeps a file that was changed by hand, and would be %s", async (change) => {
    const files = await rendered();
    const byHand = (files[MUX] = `${files[MUX] ?? ""}\n`);
    if (change === "removed") files["site.yaml"] = SITE_FILE.replace(/ {2}- \{ name: lb1.*\n/, "");
    files["site.yaml"] = `${files["site.yaml"] ?? ""}hosts: { logLevel: debug }\n`;
    const before = { ...files };
    const refused = await render(files);
    expect(refused).toMatchObject({ code: 1, out: "" });
    expect(refused.err).toContain(`${MUX}: changed by hand`);
    expect(files).toEqual(before);
    expect(await render(files, "--overwrite")).toMatchObject({ code: 0 });
    expect(files[MUX]).not.toBe(byHand);
    expect(files["out/web1/etc/ananta/agent.json"]).toContain('"logLevel": "debug"');
  });

  test("does not remove what a foreign list names outside the folder", async () => {
    const files = await rendered();
    const digest = /^[0-9a-f]{64}/.exec(files[LIST] ?? "")?.[0] ?? "";
    const known = "out/ctl1/etc/sysusers.d/ananta.conf";
    files["other"] = files[known] ?? "";
    files[LIST] = `${files[LIST] ?? ""}${digest}  ../other\n${digest}  /other\n`;
    await render(files);
    expect(files["other"]).toBe(files[known]);
  });

  // Editors on Windows write a byte order mark and CR LF; `Files.read` has removed the mark.
  test("reads a file with other line ends, and reports the place of a tab", async () => {
    const files = await rendered(SITE_FILE.replaceAll("\n", "\r\n"));
    expect(settingsIn(files, MUX)).toMatchObject({ name: "lb1" });
    const tabbed = { "site.yaml": SITE_FILE.replace("  routes", "\troutes") };
    const { err, code } = await render(tabbed);
    expect(code).toBe(1);
    expect(err).toMatch(/^site\.yaml:4:1: a tab at the start of a line; YAML is indented with spaces\n/);
    expect(Object.keys(tabbed)).toEqual(["site.yaml"]);
  });
});
