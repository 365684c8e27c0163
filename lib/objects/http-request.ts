/** Fields of the HTTP request in the health checks of BackendPools and GlobalEndpoints. */
import { list, text } from "./fields.js";
import { type Complain, show } from "./problems.js";

export const requestPath = text("a path", {
  lengthMax: 256,
  pattern: /^\/[\x21-\x7e]*$/,
  advice: 'begin it with "/", at most 256 characters',
  default: "/",
  description: "http, https: path of the request.",
});

export const hostHeader = (description: string) =>
  text("a host name", {
    lengthMax: 253,
    pattern: /^[A-Za-z0-9.:-]*$/,
    advice: "use letters, digits, dots and hyphens",
    default: "",
    description,
  });

const status = text("a status or a range of them", {
  takesNumbers: true,
  lengthMax: 7,
  pattern: /^[1-5][0-9]{2}(-[1-5][0-9]{2})?$/,
  advice: 'use 100 to 599, as in "200" or "200-299"',
  check: checkOrder,
});

export const expectedStatus = list("statuses", status, {
  ifEmpty: 'empty; list at least one, as in "200-299"',
  max: 8,
  ifTooMany: "more than 8 statuses; use ranges",
  default: ["200-299"],
  description: "http, https: answers that count as success; at most 8 statuses or ranges.",
});

function checkOrder(range: unknown, complain: Complain): void {
  if (typeof range === "string" && range.slice(0, 3) > range.slice(-3))
    complain([], `${show(range)} contains no status; write the lower one first`);
}
