import type { IpAddress } from "../../../lib/core/brands.js";
import { FixedNames } from "./fixed-names.js";
import { nameSourceContract } from "./name-source-contract.js";

const address = "203.0.113.10" as IpAddress;

nameSourceContract("the test double", () => {
  const source = new FixedNames({ "sql.global.example.com": { ttlSeconds: 30, records: [{ address }] } });
  return { source, change: () => source.set("sql.global.example.com", { ttlSeconds: 30, records: [] }) };
});
