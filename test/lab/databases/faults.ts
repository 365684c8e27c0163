/** The ways in which a primary loses its role. */
import type { Database } from "./database.js";
import type { Server } from "./server.js";
import { CLIENT, cutOff, reconnect, WITNESS } from "./site.js";

interface Scene {
  readonly database: Database;
  readonly primary: Server;
  /** The first one gets the role, unless the database chooses by itself. */
  readonly replicas: readonly [Server, ...Server[]];
}

export interface Fault {
  readonly name: string;
  inject(scene: Scene): Promise<void>;
  /** Brings the server back. */
  mend?(scene: Scene): Promise<void>;
}

export const PLANNED: Fault = {
  name: "planned switch",
  inject: ({ database, primary, replicas }) => database.switchOver(primary, replicas[0]),
};

export const KILLED: Fault = {
  name: "primary killed",
  async inject({ database, primary, replicas }) {
    await database.kill(primary);
    await database.failOver(replicas[0]);
  },
};

export const OFF: Fault = {
  name: "server switched off",
  async inject({ database, primary, replicas }) {
    await primary.switchOff();
    await database.failOver(replicas[0]);
  },
  mend: ({ primary }) => primary.boot(),
};

/** The server keeps running, and comes back with what it has concluded alone. */
export const DIVIDED: Fault = {
  name: "network divided",
  async inject({ database, primary, replicas }) {
    await cutOff(primary, [...replicas, WITNESS, CLIENT]);
    await database.failOver(replicas[0]);
  },
  mend: reconnect,
};
