// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The programs of a MUX, for sites on virtual time.
#include "simulated.h"

#include "../../../mux/kernel/bpf/mux.bpf.c"
