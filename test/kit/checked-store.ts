import type { Store, StoreCheck } from "../../lib/runtime/env.js";

/** End of `Disk.openStore` for simulated disks. `copied` stands for keeping the store's files. */
export async function checked(store: Store, check: StoreCheck | undefined, copied?: () => unknown): Promise<Store> {
  try {
    await check?.(store, () => Promise.resolve(void copied?.()));
    return store;
  } catch (caught) {
    await store.close();
    throw caught;
  }
}
