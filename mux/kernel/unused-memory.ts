import type { SharedMemory } from "../../lib/linux/system.js";

const registry = new FinalizationRegistry<() => void>((free) => free());

/**
 * Frees the memory when its `bytes` are garbage-collected. Use it for memory of which other code holds typed arrays:
 * reading such an array after an explicit `free` would crash the process.
 */
export function freedWhenUnused(memory: SharedMemory): SharedMemory {
  registry.register(memory.bytes, memory.free.bind(null)); // a closure over `memory` would keep it alive
  return memory;
}
