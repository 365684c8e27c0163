/** The reason for the end of a flow, between agents and command lines of different builds. */
import { expect, test } from "vitest";
import { FLOW_ENDS } from "../../agent/dataplane/records/flow-ends.js";
import { recordOf } from "../../cli/flows/record.js";
import { verdictOn } from "../../cli/flows/verdict.js";
import { FLOW_END_CODES, FlowEnd } from "../../lib/control/flow-end-codes.js";
import { ananta } from "../../proto/gen/wire.js";
import { decoded } from "../kit/decoded.js";

const verdictOf = (fields: ananta.v1.FlowRecord.$Properties) =>
  verdictOn(recordOf(decoded(ananta.v1.FlowRecord, { flow: { protocol: 6 }, ...fields })));

test("each reason of an agent has its own code, and no code is unused", () => {
  const all = Object.values(FlowEnd).filter((code) => typeof code === "number" && code > 0);
  expect(FLOW_ENDS.map((end) => FLOW_END_CODES[end])).toEqual(all);
});

test.each([
  ["closed by the machine first", "closed", "server"],
  ["closed by the remote first", "closed", "client"],
  ["reset by the machine", "reset", "server"],
  ["reset by the remote", "reset", "client"],
  ["no answer to the first packet", "no-answer", "server"],
  ["one side closed, the other never did", "half-closed", "client"],
  ["idle", "timer", "host agent"],
  ["idle, and the machine did not answer a keepalive", "timer", "host agent"],
  ["the DIP left this host", "configuration", "host agent"],
  ["the port range is owned no more", "configuration", "host agent"],
  ["ended by the operator", "operator", "operator"],
  ["the drain of the DIP was over", "configuration", "host agent"],
  ["a new connection with the same ports began", "closed", "client"],
  ["its packets were dropped", "dropped", "host agent"],
] as const)("%s: the code gives the verdict whatever the text, and so does an older agent's text", (end, cause, by) => {
  expect(verdictOf({ end: "in other words", endCode: FLOW_END_CODES[end] })).toMatchObject({ cause, by });
  expect(verdictOf({ end })).toMatchObject({ cause, by });
});

test("a reason of a newer agent is shown in its words, and a flow without one is open", () => {
  const newer = { end: "the host was moved", endCode: (FLOW_ENDS.length + 1) as FlowEnd };
  expect(verdictOf(newer).text).toBe("ended by the host agent: the host was moved");
  expect(verdictOf({}).cause).toBe("open");
});
