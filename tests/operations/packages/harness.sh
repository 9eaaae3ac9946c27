# shellcheck shell=bash disable=SC2034  # variables for the scripts that source this file
# Runs release files in isolation. Source it in the root of the repository.

# shellcheck source=packaging/tools/environment.sh
. packaging/tools/environment.sh
packages=$PWD/target/packages
make_work_directory
cp tests/operations/packages/serve.sh "$work"

# Runs a command with a network and a process tree of its own.
isolated() {
    # The function goes as text: unshare may be a script of sh, which drops exported functions.
    work=$work timeout 300 unshare --net --pid --mount-proc --fork --kill-child \
        bash -ec "$(declare -f images)"'; ip link set lo up; "$@"' - "$@"
}

# Runs the command $2... in the container $1.
inside() { isolated images run --volume "$work/serve.sh:/serve.sh:ro" "$1" -- "${@:2}"; }

test_image() {
    local container command
    container=$(images from --quiet "$1")
    read -ra command < <(images inspect --format '{{range .OCIv1.Config.Entrypoint}}{{.}} {{end}}{{range .OCIv1.Config.Cmd}}{{.}} {{end}}' "$container"; echo)
    # shellcheck disable=SC2016  # for the inner shell
    inside "$container" sh -exc 'cached=$(find /var/cache/apt -type f -size +0); test -z "$cached"'
    inside "$container" env 'PROBE=curl -fs --noproxy * http://127.0.0.1:8080/commands/ruok' bash /serve.sh "${command[@]}"
}

# Writes the script $2, which runs its arguments, after $3 if given, on the oldest supported glibc for the architecture $1.
write_loader() {
    local libraries=$release_tools/conda/$1-conda-linux-gnu/sysroot/lib64 emulator=""
    [ "$1" = "$HOSTTYPE" ] || emulator=$(command -v "qemu-$1")
    printf '#!/bin/bash\nexec %s %q --library-path %q %s "$@"\n' \
        "${emulator:+${emulator@Q}}" "$libraries/ld-$glibc.so" "$libraries" "${3:+${3@Q}}" | install -D /dev/stdin "$2"
}
