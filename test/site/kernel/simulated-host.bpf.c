// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The programs of a Host Agent, for sites on virtual time.
#include "simulated.h"

#include "../../../agent/kernel/bpf/host.bpf.c"
