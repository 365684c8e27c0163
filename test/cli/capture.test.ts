/** `ananta capture` saves what there is, names what is missing, and says why nothing is captured. */
import { expect, test } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { operator } from "../../lib/client/methods.js";
import { CliSite } from "./cli-site.js";

/** `packets`: their times in µs, by MUX. Null: it has restarted since the captures were listed. */
async function siteWith(
  packets: Readonly<Record<string, readonly number[] | null>>,
  names = ["dns"],
): Promise<CliSite> {
  const site = await CliSite.start("capture get");
  const captures = names.map((name) => ({ name }));
  site.answer(operator.listCaptures, {
    places: Object.keys(packets).map((name) => ({ kind: "mux", name, answered: true, captures })),
  });
  site.answer(operator.readCapture, ({ place }) => {
    const times = packets[place ?? ""];
    if (!times) throw new AnantaError("NOT_FOUND", `${place ?? ""}: there is no such capture here`);
    return { packets: times.map((timeUs) => ({ timeUs })), next: times.length, end: times.length };
  });
  return site;
}

test("a MUX that restarts while its packets are read leaves those of the others", async () => {
  const site = await siteWith({ "mux-1": [1_000, 3_000], "mux-2": null, "mux-3": [2_000] });
  expect(await site.run("capture get dns.pcapng")).toEqual({
    code: 3,
    out: expect.stringMatching(/^dns\.pcapng: 3 packets of dns, \d+ bytes\n$/) as string,
    err: "packets of mux/mux-2 are missing, because it failed meanwhile: mux-2: there is no such capture here\n",
  });
});

test("a capture's name in the place of the file is pointed out, if another capture was saved", async () => {
  const site = await siteWith({ "mux-1": [1_000] }, ["newest", "dns", "web"]);
  const { code, out, err } = await site.run("capture get dns");
  expect({ code, err }).toEqual({
    code: 0,
    err: '"dns" is also a capture; save its packets with: ananta capture get FILE dns\n',
  });
  expect(out).toMatch(/^dns: 1 packets of newest, /);
  expect((await site.run("capture get newest")).err).toBe("");
  expect((await site.run("capture get web newest")).err, "the capture is named").toBe("");
});

test("without any packets there is no file", async () => {
  const site = await siteWith({ "mux-1": null, "mux-2": null });
  expect(await site.run("capture get dns.pcapng")).toEqual({
    code: 1,
    out: "",
    err: "error: mux-1: there is no such capture here (NOT_FOUND)\n",
  });
  expect(await site.world.run(site.world.env("desk").disk.list("."))).toEqual([]);
});

test("a reason that all MUXes and hosts share is the error, and another one is named with its place", async () => {
  const site = await siteWith({});
  const refusing = (name: string) => ({
    kind: "mux",
    name,
    answered: true,
    code: "ALREADY_EXISTS",
    reason: "dns has ended",
  });
  site.answer(operator.startCapture, { places: [refusing("mux-1"), refusing("mux-2")] });
  const start = "capture start --vip 203.0.113.10 --name dns";
  expect(await site.run(start)).toEqual({ code: 1, out: "", err: "error: dns has ended (ALREADY_EXISTS)\n" });
  site.answer(operator.startCapture, { places: [refusing("mux-1"), { kind: "mux", name: "mux-2", answered: true }] });
  expect(await site.run(start)).toEqual({
    code: 3,
    out: "dns captures on mux/mux-2 for 5m\n",
    err: "mux/mux-1 does not take part: dns has ended\n",
  });
});
