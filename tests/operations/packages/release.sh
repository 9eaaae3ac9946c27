#!/bin/bash
# Tests the files that packaging/release has built: lints them, and serves a client from each. Needs root.
set -euo pipefail

cd "$(dirname "$0")/../../.."
# shellcheck source=tests/operations/packages/harness.sh
. tests/operations/packages/harness.sh

# Runs the programs for the architecture $1 on the oldest supported glibc.
test_tarball() {
    local tree=$work/zkfast-$version-linux-$1 program
    tar -C "$work" -xf "$packages/${tree##*/}.tar.gz"
    grep -q '^==== rustls ' "$tree/THIRD-PARTY-LICENSES.txt"
    for program in zkfast loadgen; do
        [[ $(readelf --sections "$tree/bin/$program") != *.symtab* ]]
        # Profilers and benches/instructions need the symbols of the original.
        [[ $(readelf --sections "target/programs/$1/$program") = *.symtab* ]]
        write_loader "$1" "$tree/old/$program" "$tree/bin/$program"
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
