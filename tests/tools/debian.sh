# shellcheck shell=bash disable=SC2154  # tests/tools/install sources this file, and sets $here and $tools
# Unpacks Debian packages into $root, and writes a launcher for each program into $tools/bin. Neither step needs root, and no
# package's installation script runs.

root=$tools/root

# Prints the rows of the tables $@ that name a program that is not on the machine.
missing_rows() {
    local programs rest program
    grep -hv '^#' "$@" | while read -r programs rest; do
        for program in ${programs//,/ }; do
            PATH=$system_path command -v "$program" > /dev/null || { echo "$programs $rest"; break; }
        done
    done
}

# Makes apt use package lists and a cache of its own, and none of the system's hooks.
configure_apt() {
    mkdir -p "$tools/apt/lists/partial" "$tools/apt/archives/partial"
    cat > "$tools/apt/config" <<END
Dir::State::Lists "$tools/apt/lists";
Dir::Cache "$tools/apt";
Dir::Log "$tools/apt";
Debug::NoLocking "true";
APT::Sandbox::User "$(id -un)";
APT::Install-Recommends "false";
Acquire::Languages "none";
Acquire::Retries "3";
#clear APT::Update;
#clear AptCli::Hooks;
END
}

apt_get() { apt-get -c "$tools/apt/config" -qq "$@"; }

# Unpacks the packages $@ and those of their dependencies that are not installed.
unpack_packages() {
    command -v apt-get > /dev/null || { echo "This machine has no apt-get. Install the programs with its package manager."; return 1; }
    local package directory link target status=0
    configure_apt
    # An unreachable third-party source does not matter. If Debian's is unreachable, the download fails.
    apt_get update || true
    rm -f "$tools"/apt/archives/*.deb
    # One package that this distribution lacks must not cost the others.
    apt_get install --download-only "$@" || for package; do apt_get install --download-only "$package" || status=1; done
    # Only for zkServer.sh and zkCli.sh, which Maven does not have.
    (cd "$tools/apt/archives" && apt_get download zookeeper) || status=1
    compgen -G "$tools/apt/archives/*.deb" > /dev/null
    rm -rf "$root"
    for directory in bin sbin lib; do
        mkdir -p "$root/etc" "$root/usr/$directory"
        ln -s "usr/$directory" "$root/$directory"
    done
    # A newer C library would not work with the system's loader.
    rm -f "$tools"/apt/archives/libc6_*.deb "$tools"/apt/archives/libc-bin_*.deb
    for package in "$tools"/apt/archives/*.deb; do
        dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink --no-same-owner --no-same-permissions -C "$root"
        rm "$package"
    done
    # A link may lead to an unpacked file or to an installed one.
    find "$root" -type l -printf '%P\t%l\n' | while IFS=$'\t' read -r link target; do
        if [[ $target = /* ]]; then
            if [ -e "$root$target" ] || [ -L "$root$target" ]; then ln -sfn "$root$target" "$root/$link"; fi
        elif [ ! -e "$root/$link" ] && [ ! -L "$root/${link%/*}/$target" ]; then
            ln -sfn "$(realpath -ms "/${link%/*}/$target")" "$root/$link"
        fi
    done
    return $status
}

# Replaces the launchers with those for the rows on stdin.
write_launchers() {
    local programs packages how program path
    local multiarch=usr/lib/$HOSTTYPE-linux-gnu
    local variables=("LD_LIBRARY_PATH=$root/$multiarch:$root/$multiarch/pulseaudio:$root/usr/lib")
    [ ! -d "$root/usr/lib/git-core" ] || variables+=("GIT_EXEC_PATH=$root/usr/lib/git-core")
    if [ ! -e /etc/fonts/fonts.conf ]; then
        echo '<fontconfig><dir prefix="relative">root/usr/share/fonts</dir><cachedir prefix="xdg">fonts</cachedir></fontconfig>' \
            > "$tools/fonts.conf"
        variables+=("FONTCONFIG_FILE=$tools/fonts.conf")
    fi
    mkdir -p "$tools/bin" "$TMPDIR/bin"
    while read -r programs packages how; do
        for program in ${programs//,/ }; do
            # Debian's /usr/bin/chromium is a script with absolute paths, and java and mvn are links that installation creates.
            path=$(PATH=$root/usr/lib/chromium:$root/usr/bin:$root/usr/sbin:$root/usr/lib/jvm/default-java/bin
                PATH+=:$root/usr/share/maven/bin:$root/usr/lib/zookeeper/bin:$system_path
                command -v "$program" || true)
            if [ -z "$path" ]; then
                write_placeholder "$program" "$program is not installed (Debian's $packages)"
            elif [ "$how" != overlay ]; then
                write_launcher "$program" env "${variables[@]}" "$path"
            elif "$here/overlay" "$root" true 2> /dev/null; then
                write_launcher "$program" "$here/overlay" "$root" "${path#"$root"}"
            else
                write_placeholder "$program" "$program needs an overlay mount, which is not permitted here: install Debian's $packages"
            fi
        done
    done
    # Another run may be using the launchers.
    diff -r "$TMPDIR/bin" "$tools/bin" > /dev/null || { rm -r "${tools:?}/bin" && mv "$TMPDIR/bin" "$tools"; }
}

# Writes the program $1, which runs the remaining arguments followed by its own.
write_launcher() {
    local words=("${@:2}")
    printf '#!/bin/sh\nexec %s "$@"\n' "${words[*]@Q}" > "$TMPDIR/bin/$1"
    chmod +x "$TMPDIR/bin/$1"
}

# Writes the program $1, which reports the calling test as not run, for the reason $2.
write_placeholder() {
    write_launcher "$1" "$here/missing" "$2"
}
