#!/usr/bin/env bash
# Fails if a program needs more than a minimal system with this glibc provides:
#   packaging/tarball/check-symbols.sh 2.28 PROGRAM
set -euo pipefail
LC_ALL=C readelf --wide --dynamic --version-info --dyn-syms "$2" | awk -v glibc="$1" -v program="$2" '
  function reject(what) { print program ": not portable to glibc " glibc ": " what; failed = 1 }
  function exists(version, part) {
    split(version, part, /[_.]/)
    # Kylin V10 has the libgcc of GCC 7.
    if (part[1] == "GCC") return part[2] <= 7
    return version ~ /^GLIBC_2\./ && part[3] <= substr(glibc, 3) + 0
  }
  /\(NEEDED\)/ && $NF !~ /^\[(lib(c|m|dl|rt|util|pthread|gcc_s)|ld-linux-.*)\.so/ { reject("library " $NF) }
  /\((RPATH|RUNPATH)\)/ { reject("library path " $NF) }
  / UND .*@/ { split($(NF - 1), symbol, "@"); users[symbol[2]] = users[symbol[2]] " " symbol[1] }
  $2 == "Name:" { needed[$3]; versions++ }
  END {
    for (version in needed) if (!exists(version)) reject(version users[version])
    if (!versions) reject("no symbol versions found")
    exit failed
  }' >&2
