// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The programs for the server itself, for tests on virtual time.
#include "simulated.h"

#include "../../../agent/kernel/bpf/local.bpf.c"
