import type { SharedMemory } from "../../lib/linux/system.js";

const registry = new FinalizationRegistry<() => void>((free) => free());

/**
 * Frees the memory once nothing refers to its `bytes`. This suits memory of which other parts hold views: reading one
 * after an explicit `free` would end the process.
 */
export function freedWhenUnused(memory: SharedMemory): SharedMemory {
  registry.register(memory.bytes, memory.free.bind(null)); // a closure over `memory` would keep it alive
  return memory;
}
