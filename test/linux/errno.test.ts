/** V8 makes system calls of its own between any two statements, and these overwrite `errno`. */
import koffi from "koffi";
import { expect, test } from "vitest";
import { libbpf, libbpfFile } from "../../lib/linux/bpf/libbpf.js";
import { close, hasFailedWith, SystemError } from "../../lib/linux/system.js";

const overwriteErrno = (): number => koffi.errno(koffi.os.errno["EAGAIN"]!);

test("the error of a call to the C library stays known", () => {
  expect(close(-1)).toBe(-1);
  overwriteErrno();
  expect([hasFailedWith("EBADF"), new SystemError("close").code]).toEqual([true, "EBADF"]);
});

test.skipIf(libbpfFile === null)("so does that of a call to libbpf", () => {
  const open = libbpf("void* bpf_object__open_mem(void*, size_t, void*)") as (...given: unknown[]) => unknown;
  expect(open(null, 0, null)).toBeNull();
  overwriteErrno();
  expect(new SystemError("open").code).toBe("EINVAL");
});
