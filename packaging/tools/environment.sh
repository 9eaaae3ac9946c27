# shellcheck shell=bash disable=SC2016,SC2034  # variables for hooks, and for the scripts that source this file
# The tools that build and test a release. Source it in the root of the repository.

release_tools=$(pwd -P)/target/release-tools
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
# That of RHEL 8.
glibc=2.28
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2> /dev/null || date +%s)}
PATH=$release_tools/bin:$release_tools/python/bin:$release_tools/conda/bin:$PATH:/usr/sbin:/sbin
export SOURCE_DATE_EPOCH XDG_CACHE_HOME=$release_tools/cache

# Sets $work to a directory outside the checkout, which is removed at the end.
make_work_directory() {
    work=$(mktemp -d -p "${TMPDIR:-/var/tmp}" zkfast-release.XXXXXX)
    chmod 755 "$work"
    trap 'rm -rf --one-file-system "$work"' EXIT
}

# Runs the LLVM program $1 of the Rust toolchain. The format of profiles changes with LLVM's version.
llvm_tool() {
    local program
    program=$(rustc --print target-libdir)/../bin/$1
    [ -x "$program" ] || rustup component add llvm-tools || return
    "$program" "${@:2}"
}

# Compiles with profile-guided optimization. The command $2 compiles zkfast and loadgen into the directory $1, and passes
# its arguments to rustc. All else must be equal in its two runs, or the profile's function names do not match.
compile_with_profile() {
    # LLVM's counters for `select` instructions can add up uninitialized values, such as the contents of a `None`.
    local no_selects=-Cllvm-args=-pgo-instr-select=false
    # Fails now if the tool cannot be had, instead of after the training.
    llvm_tool llvm-profdata --version > /dev/null
    make_work_directory
    # Zig does not understand the option that links the profiler.
    "$2" $no_selects -Cprofile-generate -Clinker=cc
    LLVM_PROFILE_FILE=$work/%p.profraw packaging/tools/train "$1"
    llvm_tool llvm-profdata merge --output "$work/merged.profdata" "$work"/*.profraw
    # Next to one impossible count, no other code is hot, and the profile has no effect.
    llvm_tool llvm-profdata show "$work/merged.profdata" | awk '/^Maximum/ && $NF > most { most = $NF } /^Total count/ { total = $NF } END { exit most >= total / 2 }' ||
        { echo "$0: the profile is empty, or one counter holds half of all counts. Run the build again" >&2; exit 1; }
    "$2" $no_selects "-Cprofile-use=$work/merged.profdata"
}

# Runs the subcommand $2... of cargo for the architecture $1. Zig links against the old glibc.
cross_cargo() (
    local triple=$1-unknown-linux-gnu
    [ -d "$(rustc --print target-libdir --target "$triple")" ] || rustup target add "$triple" || exit
    cargo-zigbuild "$2" --locked --target "$triple.$glibc" --target-dir target/cross "${@:3}"
)

# Buildah, with a store in $work. It needs no daemon and no registry.
images() {
    BUILDAH_ISOLATION=chroot buildah --root "$work/images" --runroot "$work/images-run" --storage-driver vfs "$@"
}

# Stores a minimal Debian 12 under the name $1 of an official image. Options of mmdebstrap may follow.
bootstrap_image() {
    local container
    mmdebstrap --quiet --variant=apt --dpkgopt='path-exclude=/usr/share/'{locale,man,info}'/*' \
        --customize-hook='truncate --size 0 "$1"/etc/hostname "$1"/etc/resolv.conf' "${@:2}" bookworm "$work/base.tar" < /dev/null
    container=$(images from scratch)
    images add --quiet "$container" "$work/base.tar" /
    images commit --quiet --rm "$container" "docker.io/library/$1" > /dev/null
    rm "$work/base.tar"
}

build_dockerfile() {
    images build --pull-never --file packaging/container/Dockerfile --ignorefile packaging/container/Dockerfile.dockerignore "$@" .
}
