/** A replicated database, as the faults need it. */
import type { Protocol } from "../programs/database-clients.js";
import type { Server } from "./server.js";

export interface Database {
  readonly title: string;
  readonly protocol: Protocol;
  readonly port: number;
  /** Lines of HAProxy's backend that find the primary. */
  readonly haproxyCheck: string;
  /** Starts new instances, with the primary on the first server. They end with the check. */
  start(servers: readonly Server[]): Promise<void>;
  /** Moves the role with the database's own command for a planned switch. */
  switchOver(primary: Server, successor: Server): Promise<void>;
  /** Kills the process of the database, and leaves the server running. */
  kill(server: Server): Promise<void>;
  /** Promotes a replica after the loss of the primary, unless the database does that by itself. */
  failOver(successor: Server): Promise<void>;
  /** Lets the former primary, whose server is back, and the others follow the new one. */
  rejoin(former: Server, primary: Server, others: readonly Server[]): Promise<void>;
  /** True if all other servers replicate from the primary, and could take its place. */
  isWhole(primary: Server, replicas: readonly Server[]): Promise<boolean>;
}
