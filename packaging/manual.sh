#!/usr/bin/env bash
# Installs the manual's Markdown as the package ships it. manual/build.sh adds the HTML.
#   packaging/manual.sh DIR
# docs/ becomes DIR, where alert rules expect RUNBOOK.md. Top-level pages go to DIR/project.
set -euo pipefail
to=$(realpath -m "$1")
cd "$(dirname "$0")/../docs"
copy() { # FOLDER DESTINATION
  (cd "$1" && find . \( -name '.?*' -o -name __pycache__ -o -name ruff.toml -o -name '*.db' \) -prune \
    -o -type f -exec install -Dm644 {} "$2/{}" \;)
}
copy . "$to"
copy ../switch/cards "$to/cards"
for name in biller bills feed own_service shop; do copy "../examples/$name" "$to/$name"; done
copy ../examples/shouqianba "$to/own_service/shouqianba"
sed -i -E -e 's|]\(\.\./\.\./examples/shouqianba|](../own_service/shouqianba|g' \
  -e 's#]\(\.\./\.\./(examples/|switch/(cards/))#](../\2#g' "$to"/*/*.md
sed -i 's|](\.\./\.\./|](../project/|g' "$to"/*/*.md
sed -i 's|](\.\./|](project/|g' "$to"/*.md
install -Dm644 -t "$to/project" ../{README,README.zh-CN,CONTRIBUTING,CHANGELOG,SECURITY}.md ../LICENSE
sed -i 's|](docs/|](../|g' "$to"/project/*.md
# The clients' guides, and the examples that the manual links.
cd ..
find clients/*/README.md clients/go/{,quic/}examples clients/java/example/{pom.xml,src} tests/generated \
  -type f -exec install -Dm644 {} "$to/project/{}" \;
sed -i 's|](\.\./\.\./docs/|](../../../|g' "$to"/project/clients/*/README.md
