/** A log that cannot be written loses lines, without any other effect. */
import { describe, expect, it } from "vitest";
import { LogSink } from "../../lib/runtime/node/log-sink.js";

type Done = (error: Error | null, written: number) => void;

function sinkWithHeldWrites(): { sink: LogSink; writes: { text: string; done: Done }[] } {
  const writes: { text: string; done: Done }[] = [];
  const sink = new LogSink(1, (_fd, bytes, done) => {
    writes.push({ text: Buffer.from(bytes).toString(), done });
  });
  return { sink, writes };
}

describe("the log", () => {
  it("collects lines during a write, and continues after a short write", () => {
    const { sink, writes } = sinkWithHeldWrites();
    for (const line of ["one\n", "two\n", "three\n"]) sink.write(line);
    expect(writes.map(({ text }) => text)).toEqual(["one\n"]);
    writes[0]?.done(null, 4);
    expect(writes[1]?.text).toBe("two\nthree\n");
    writes[1]?.done(null, 4);
    expect(writes[2]?.text).toBe("three\n");
  });

  it("drops the lines that a full disk refused, and writes the next ones", () => {
    const { sink, writes } = sinkWithHeldWrites();
    sink.write("lost\n");
    sink.write("kept\n");
    writes[0]?.done(Object.assign(new Error("no space left"), { code: "ENOSPC" }), 0);
    writes[1]?.done(null, 5);
    expect(writes.map(({ text }) => text)).toEqual(["lost\n", "kept\n"]);
  });

  it("keeps a limited number of lines for a disk that does not answer", () => {
    const { sink, writes } = sinkWithHeldWrites();
    const line = `${"x".repeat(1_023)}\n`;
    for (let count = 0; count < 2_000; count++) sink.write(line);
    expect(writes).toHaveLength(1);
    writes[0]?.done(null, 1_024);
    writes[1]?.done(null, 1_024 * 1_024);
    expect(writes.map(({ text }) => text.length / line.length)).toEqual([1, 1_024]);
  });
});
