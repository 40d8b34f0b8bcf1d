# shellcheck shell=bash
# The files that the Debian packages and the tarball share. Source this in the repository's root.

# A program, stripped, with its manual pages and completions.
stage_program() { # PROGRAM ROOT
  install -D -t "$2/usr/bin" "$1"
  strip --strip-debug "$2/usr/bin/${1##*/}" # Backtraces keep their function names.
  "$1" pages "$2"
  gzip -9n "$2"/usr/share/man/man1/*
}

stage_bridge() { # FILE
  python3 - "$1" <<'END'
import sys, zipapp
zipapp.create_archive("examples/shouqianba", sys.argv[1], "/usr/bin/env python3",
                      filter=lambda path: path.suffix == ".py" and path.stem != "simulator")
END
  chmod 755 "$1"
}

stage_manual() { # DIR
  packaging/manual/build.sh >/dev/null
  install -Dm644 packaging/manual/LICENSES.txt "$1/licences/manual.txt"
  cp -rT target/manual "$1"
}

stage_site() { # PROGRAMS ROOT
  local files=packaging/debian
  stage_program "$1/payswitch" "$2"
  install -t "$2/usr/bin" packaging/payswitch-ship
  stage_bridge "$2/usr/bin/payswitch-shouqianba"
  install -Dm644 -t "$2/usr/lib/systemd/system" $files/*.{service,timer}
  install -Dm644 $files/payswitch.sysusers "$2/usr/lib/sysusers.d/payswitch.conf"
  install -Dm644 -t "$2/usr/share/payswitch" $files/prometheus.yml \
    packaging/{alerts.yml,dashboard.json,nginx.conf,nginx-cells.conf} docs/{admin-,}openapi.json
  stage_manual "$2/usr/share/doc/payswitch"
}
