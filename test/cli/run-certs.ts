/** Runs `ananta certs WORDS` with real files. It waits for no other machine, so it needs no virtual time. */
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { type Run, startAtDesk } from "../site/desk.js";

const world = new VirtualWorld({ seed: testSeed("certs") });

export const certs = (words: string): Promise<Run> => startAtDesk(world, `certs ${words.trim()}`);
