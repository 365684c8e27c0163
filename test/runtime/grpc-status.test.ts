/** Errors fit into the trailers that gRPC clients in Java, Python and C++ accept by default. */
import { Metadata, status as Status } from "@grpc/grpc-js";
import { expect, test } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { problemsError } from "../../lib/documents/request-problems.js";
import { errorOf, orderedEnd, statusOf } from "../../lib/rpc/grpc-status.js";

const TRAILER_BYTES_MAX = 8_192;

/** Size of a list of fields: each counts 32 bytes more than its name and value (RFC 9113 §6.5.2). */
function bytesOf(trailers: Metadata, details: string): number {
  const own = { ":status": "200", "content-type": "application/grpc+proto", "grpc-status": "16" };
  const fields = { ...own, "grpc-message": encodeURI(details), ...trailers.getMap() };
  return Object.entries(fields).reduce((sum, [name, value]) => sum + 32 + name.length + Buffer.byteLength(value), 0);
}

const problems = (count: number, message: string): AnantaError =>
  problemsError(
    "INVALID_ARGUMENT",
    Array.from({ length: count }, (_, object) => ({ object, path: "spec.pool", message, code: "INVALID_ARGUMENT" })),
  );

test.each([
  ["a thousand long problems", problems(1_000, "no such pool; ".repeat(30)), 1_000],
  ["problems that quote text outside ASCII", problems(20, "负载均衡 🙂".repeat(20)), 20],
  ["problems full of characters that need escapes", problems(20, '"%,\n'.repeat(50)), 20],
  ["one very long message", new AnantaError("NOT_FOUND", "é".repeat(1_000_000)), undefined],
  ["a very long fact", new AnantaError("NOT_FOUND", "no such object", { name: "x".repeat(1_000_000) }), undefined],
  ["half of a surrogate pair", new AnantaError("NOT_FOUND", "\ud83d".repeat(5_000), { name: "\ud83d" }), undefined],
])("an error with %s fits, and keeps its code and count", (_what, error, problemCount) => {
  const endOfStream = { code: Status.OK, details: "OK", metadata: orderedEnd(error) };
  for (const status of [statusOf(error), endOfStream]) {
    expect(bytesOf(status.metadata, status.details)).toBeLessThanOrEqual(TRAILER_BYTES_MAX);
    const received = errorOf(status, "manager-1:7400");
    expect([received?.code, received?.facts["problemCount"]]).toEqual([error.code, problemCount]);
  }
});

test.each([
  ["No connection established. Last error: Error: connect EHOSTUNREACH a:1", "cannot reach a:1: no route to host"],
  ["No connection established. Last error: null", "cannot reach a:1: No connection established"],
  ["No addresses resolved", "connection to a:1 lost: No addresses resolved"],
])("%s has no note of the resolver", (text, message) => {
  const ended = { code: Status.UNAVAILABLE, details: `${text}. Resolution note: `, metadata: new Metadata() };
  expect(errorOf(ended, "a:1")?.message).toBe(message);
});
