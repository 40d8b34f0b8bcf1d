#!/usr/bin/env bash
# Builds the manual as the packages ship it: Markdown in target/manual, HTML in target/manual/html.
# The first run downloads mdBook and Mermaid. It needs cargo and npm.
set -euo pipefail
umask 022
cd "$(dirname "$0")/../.."
# LICENSES.txt has the notices of exactly these versions.
mdbook_version=0.5.4
mermaid_version=12.4.0
mermaid_sha256=a8dfc9308a24d5615530800936a4837391746c9c0d9271a4f6e9fc6e45f7eb6f
tools=$PWD/target/manual-tools html=target/manual/html
mermaid=$tools/mermaid-$mermaid_version.js
PATH=$tools/mdbook/bin:$PATH

fail() { echo "$0: $*" >&2; exit 1; }

# Unoptimised and without its server, it compiles much sooner.
install_mdbook() {
  rm -rf "$tools/mdbook"
  cargo install --quiet --locked --debug --no-default-features --features search \
    --root "$tools/mdbook" --version "$mdbook_version" mdbook
  hash -r
}

# The "tiny" build is one file. It lacks only mind maps, architecture diagrams and formulas.
download_mermaid() {
  local archive
  command -v npm >/dev/null || fail "npm is missing. It downloads Mermaid, which draws the diagrams"
  archive=$(cd "$tools" && npm pack --loglevel=error "@mermaid-js/tiny@$mermaid_version")
  tar -xOf "$tools/$archive" package/dist/mermaid.tiny.js >"$mermaid"
  rm "$tools/$archive"
  has_mermaid || fail "$mermaid does not have the expected SHA-256"
}

has_mermaid() { sha256sum --check --status <<<"$mermaid_sha256  $mermaid" 2>/dev/null; }

mkdir -p "$tools"
has_mermaid || download_mermaid
[ "$(mdbook --version 2>/dev/null)" = "mdbook v$mdbook_version" ] || install_mdbook >&2

rm -rf target/manual
packaging/manual.sh target/manual
MDBOOK_LOG=warn mdbook build packaging/manual
rm $html/.nojekyll
install -m644 "$mermaid" $html/mermaid.js
install -m644 packaging/manual/LICENSES.txt $html
# As an additional script it could run too late for a search that the address starts.
{ echo; cat packaging/manual/theme/search.js; } >>$html/elasticlunr.min.js
# mdBook has one language for all pages. Browsers choose the forms of characters by it.
find $html -path '*zh-CN*.html' -exec sed -i 's/^<html lang="en"/<html lang="zh-CN"/' {} +
echo "$PWD/$html/index.html"
