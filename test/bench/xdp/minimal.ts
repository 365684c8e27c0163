/** The smallest possible load balancer (`minimal.bpf.c`). Tests attach it as the XDP program of someone else. */
import { programFile } from "../../../lib/linux/bpf/bpf.js";

export const MINIMAL_OBJECT = programFile("minimal.bpf.o", import.meta.url);
