# Runs before every step of `zkfast ensemble` on a server's host, under any POSIX shell. The variables are set before it.
# shellcheck shell=sh disable=SC2154,SC2034
set -eu
case $dir in /*) ;; *) dir=$PWD/$dir ;; esac
program=${program:-$dir/bin/zkfast}
config=$dir/conf/zoo.cfg
# New files wait here until all hosts have theirs, and replaced ones until the server has started.
stage=$dir/.staging-$token
cd "$dir" 2> /dev/null || true

# Moves the staged file $1, if there is one, to $2.
install_staged() {
    [ -e "$stage/$1" ] || return 0
    mkdir -p "${2%/*}"
    if [ -e "$2" ]; then
        cp -pP "$2" "$stage/$1.old"
        : > "$stage/$1.saved"
    fi
    : > "$stage/$1.placed"
    mv -f "$stage/$1" "$2"
    sync "$2" "${2%/*}" 2> /dev/null || true
}

# Reverts `install_staged` for the same arguments.
restore() {
    if [ -e "$stage/$1.saved" ]; then
        mv -f "$stage/$1.old" "$2"
    elif [ -e "$stage/$1.placed" ]; then
        rm -f "$2"
    fi
    rm -f "$stage/$1.saved" "$stage/$1.placed"
}

# Keeps the file that `install_staged` has replaced, as $2.previous.
keep_previous() {
    if [ -e "$stage/$1.saved" ]; then mv -f "$stage/$1.old" "$2.previous"; fi
}

# Leaves the host as it was found. Only empty directories are removed.
undo() {
    [ -d "$stage" ] || return 0
    restore zkfast "$dir/bin/zkfast"
    restore zoo.cfg "$config"
    restore myid "$data/myid"
    if [ -e "$stage/made-data" ]; then rmdir "$data" 2> /dev/null || true; fi
    rm -rf "$stage"
    rmdir "$dir/bin" "$dir/conf" 2> /dev/null || true
    if [ "$had_dir" = no ]; then rmdir "$dir" 2> /dev/null || true; fi
}

fail() {
    printf 'zkfast: %s\n' "$1" >&2
    exit 1
}
