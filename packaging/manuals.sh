#!/bin/sh
# Writes the manual pages and shell completions of the zkfast program $1 into the directory $2.
set -eu

mkdir -p "$2/man/man1" "$2/bash" "$2/zsh" "$2/fish"
"$1" manual "$2/man/man1"
cat "$(dirname "$0")/deb/sections.1" >> "$2/man/man1/zkfast.1"
cp "$(dirname "$0")/loadgen.1" "$2/man/man1"
"$1" completions bash > "$2/bash/zkfast"
"$1" completions zsh > "$2/zsh/_zkfast"
"$1" completions fish > "$2/fish/zkfast.fish"
