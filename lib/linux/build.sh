#!/bin/sh
exec node "$(dirname "$0")/../scripts/build-bpf.mjs" "$@"
