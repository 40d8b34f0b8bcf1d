#!/usr/bin/env bash
# Adds build.sh's flag to its packages. Stable Cargo has no flags for single packages.
if [[ " $PGO_PACKAGES " == *" ${CARGO_PKG_NAME:-} "* ]]; then exec "$@" "$PGO_FLAG"; fi
exec "$@"
