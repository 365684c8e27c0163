/** Write option for durable writes to the Raft store. */
export { SYNCED } from "../../../lib/runtime/env.js";
