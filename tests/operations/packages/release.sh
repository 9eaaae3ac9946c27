#!/bin/bash
# Tests the files that packaging/release has built: lints them, and serves a client from each. Needs root.
set -euo pipefail

cd "$(dirname "$0")/../../.."
# shellcheck source=packaging/tools/environment.sh
. packaging/tools/environment.sh
packages=$PWD/target/packages
make_work_directory
cp tests/operations/packages/serve.sh "$work"

# Runs a command with a network and a process tree of its own.
isolated() {
    export -f images
    work=$work timeout 300 unshare --net --pid --mount-proc --fork --kill-child bash -ec 'ip link set lo up; "$@"' - "$@"
}

# Runs the command $2... in the container $1.
inside() { isolated images run --volume "$work/serve.sh:/serve.sh:ro" "$1" -- "${@:2}"; }

test_image() {
    local container command
    container=$(images from --quiet "$1")
    read -ra command < <(images inspect --format '{{range .OCIv1.Config.Entrypoint}}{{.}} {{end}}{{range .OCIv1.Config.Cmd}}{{.}} {{end}}' "$container"; echo)
    inside "$container" env 'PROBE=curl -fs --noproxy * http://127.0.0.1:8080/commands/ruok' bash /serve.sh "${command[@]}"
}

# Runs the programs for the architecture $1 on the oldest supported glibc.
test_tarball() {
    local tree=$work/zkfast-$version-linux-$1 root=$release_tools/conda/$1-conda-linux-gnu/sysroot program emulator=""
    tar -C "$work" -xf "$packages/${tree##*/}.tar.gz"
    grep -q '^==== rustls ' "$tree/THIRD-PARTY-LICENSES.txt"
    [ "$1" = "$HOSTTYPE" ] || emulator=qemu-$1
    mkdir "$tree/old"
    for program in zkfast loadgen; do
        [[ $(readelf --sections "$tree/bin/$program") != *.symtab* ]]
        printf '#!/bin/sh\nexec %s "%s" --library-path "%s" "%s" "$@"\n' \
            "$emulator" "$root/lib64/ld-$glibc.so" "$root/lib64" "$tree/bin/$program" | install /dev/stdin "$tree/old/$program"
    done
    (cd "$tree" && PATH=$tree/old:$PATH isolated bash "$work/serve.sh" zkfast)
}

# Installs the package $1 with the command $2, serves as its user, and removes it with the command $3.
test_package() {
    local container
    container=$(images from docker.io/library/debian:installers)
    images copy --quiet "$container" "$1" /
    inside "$container" sh -exc "$2 /${1##*/}
        find /usr/share -name THIRD-PARTY-LICENSES.txt | grep zkfast
        cd /var/lib/zkfast
        setpriv --reuid zkfast --regid zkfast --clear-groups bash /serve.sh \$(sed -n 's/^ExecStart=\(.*cfg\).*/\1/p' /lib/systemd/system/zkfast.service)
        $3 zkfast
        test ! -e /usr/bin/zkfast
        ls version-2/log.*"
}

(cd "$packages" && sha256sum --check SHA256SUMS)
lintian --allow-root --fail-on error,warning "$packages"/*.deb
rpmlint --strict --config packaging/rpm/rpmlint.toml "$packages"/*.rpm
helm lint --strict "$packages/zkfast-$version.tgz"
for tarball in "$packages"/*.tar.gz; do
    test_tarball "$(basename "${tarball##*-}" .tar.gz)"
done
bootstrap_image debian:installers --include=adduser,rpm
test_package "$packages/zkfast_$version-1_$(dpkg --print-architecture).deb" "dpkg --install" "dpkg --purge"
# On Debian, rpm's database knows none of the dependencies.
test_package "$packages/zkfast-$version-1.$HOSTTYPE.rpm" "rpm --install --nodeps" "rpm --erase"
test_image "oci-archive:$packages/zkfast-$version-image-$HOSTTYPE.tar"
