# shellcheck shell=bash disable=SC2154  # tests/tools/install sources this file, and sets $here and $tools
# Unpacks Debian packages into $root, and writes a launcher for each program into $tools/bin. Neither step needs root, and no
# package's installation script runs.

root=$tools/root

# Prints the path of the program $2, if it is installed, or unpacked below the directory $1.
find_program() {
    # Installation leaves cli_mt off PATH.
    local off_path=(/usr/lib/zookeeper/bin) IFS=:
    # Debian's /usr/bin/chromium is a script with absolute paths.
    local unpacked=("$1"/usr/{lib/chromium,bin,sbin} "${off_path[@]/#/"$1"}")
    PATH=${1:+${unpacked[*]}:}$system_path:${off_path[*]} command -v "$2"
}

# Whether all of the comma-separated programs $1 are on the machine.
are_installed() {
    local program
    for program in ${1//,/ }; do find_program "" "$program" > /dev/null || return; done
}

# Prints the packages of the rows on stdin that name a program that is not on the machine.
missing_packages() {
    local programs packages how
    while read -r programs packages how; do
        [ "$how" = manual ] || are_installed "$programs" || printf '%s ' "${packages//,/ }"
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

# Adds the packages $@ to $root, with those of their dependencies that are not installed.
unpack_packages() {
    command -v apt-get > /dev/null || { echo "This machine has no apt-get. Install the programs with its package manager."; return 1; }
    local package directory link target status=0
    configure_apt
    # An unreachable third-party source does not matter. If Debian's is unreachable, the download fails.
    apt_get update || true
    rm -f "$tools"/apt/archives/*.deb
    # One package that this distribution lacks must not cost the others.
    apt_get install --download-only "$@" || for package; do apt_get install --download-only "$package" || status=1; done
    # Apache's scripts, configuration and service, without the desktop JRE on which they depend.
    (cd "$tools/apt/archives" && apt_get download zookeeper zookeeperd) || status=1
    compgen -G "$tools/apt/archives/*.deb" > /dev/null
    for directory in bin sbin lib; do
        mkdir -p "$root/etc" "$root/usr/$directory"
        ln -sfn "usr/$directory" "$root/$directory"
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
    local row need programs packages how program path installed
    local multiarch=usr/lib/$HOSTTYPE-linux-gnu
    local variables=("LD_LIBRARY_PATH=$root/$multiarch:$root/$multiarch/pulseaudio:$root/usr/lib")
    [ ! -d "$root/usr/lib/git-core" ] || variables+=("GIT_EXEC_PATH=$root/usr/lib/git-core")
    if [ ! -e /etc/fonts/fonts.conf ]; then
        echo '<fontconfig><dir prefix="relative">root/usr/share/fonts</dir><cachedir prefix="xdg">fonts</cachedir></fontconfig>' \
            > "$tools/fonts.conf"
        variables+=("FONTCONFIG_FILE=$tools/fonts.conf")
    fi
    mkdir -p "$tools/bin" "$TMPDIR/bin"
    while IFS='#' read -r row need; do
        read -r programs packages how <<< "$row"
        installed=no
        ! are_installed "$programs" || installed=yes
        for program in ${programs//,/ }; do
            if [ $installed = yes ]; then
                [ -z "$need" ] || wrap_installed "$program"
                continue
            fi
            path=$(find_program "$root" "$program" || true)
            if [ "$how" = manual ]; then
                write_placeholder "$program" "$program is not installed: install ${packages/-/ }"
            elif [ -z "$path" ]; then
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

# Writes the program $1, which runs the remaining arguments followed by its own. It first tells tests/runner
# that the calling test has used $need.
write_launcher() {
    local words=("${@:2}") report=""
    [ -z "${need:-}" ] || report="echo 'used $1:$need' 2> /dev/null >> \"\${ZKFAST_SKIPPED:-/dev/null}\""
    printf '#!/bin/sh\n%s\nexec %s "$@"\n' "$report" "${words[*]@Q}" > "$TMPDIR/bin/$1"
    chmod +x "$TMPDIR/bin/$1"
}

# Writes a launcher for the installed program $1, so that its use is reported.
wrap_installed() {
    local path
    path=$(find_program "" "$1")
    [ "$1" != python3 ] || path=$(PATH=$system_path python3 -c 'import sys; print(sys.executable)')
    # The shim of a version manager may search PATH, and would start the launcher again.
    [[ $path = */shims/* ]] || write_launcher "$1" "$path"
}

# Writes the program $1, which reports the calling test as not run, for the reason $2.
write_placeholder() {
    write_launcher "$1" "$here/missing" "$2"
}
