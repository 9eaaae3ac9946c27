#!/bin/bash
# host.sh NAME ADDRESS DIRECTORY PROGRAM
# Runs a Debian host at the bridge `bridge0` until stdin ends. It has namespaces and a systemd of its own,
# Debian's ZooKeeper, and the files of zkfast's package, with PROGRAM as the server. All that it writes stays
# in memory. Prints `up` when its PID 1 is in DIRECTORY/pid.
set -euo pipefail
name=$1 address=$2 home=$3 program=$4
repository=$(cd "$(dirname "$0")/../../../.." && pwd -P)
tools=$(realpath "$repository/target/tools")
unpacked=$tools/root

# Enters a root with copy-on-write views of /usr and /etc, which include the unpacked packages.
enter_root() {
    local directory device
    mkdir "$home/root"
    mount -n -t tmpfs -o mode=755 none "$home/root"
    cd "$home/root"
    mkdir -p {,layers/{upper,scratch}/}{usr,etc} dev proc run srv sys tmp var/{lib/dpkg,log,tmp} old ".$tools"
    chmod 1777 tmp var/tmp
    ln -s usr/{bin,sbin,lib,lib64} .
    ln -s ../run var/run
    for directory in usr etc; do
        mount -n -t overlay none "$directory" -o "lowerdir=/$directory:$unpacked/$directory" \
            -o "upperdir=layers/upper/$directory,workdir=layers/scratch/$directory"
    done
    # Links among the unpacked files are absolute.
    mount -n --bind -o ro "$tools" ".$tools"
    mount -n -t tmpfs -o mode=755 none run
    mount -n -t tmpfs -o mode=755 none dev
    for device in null zero full random urandom tty; do cp -a "/dev/$device" dev; done
    ln -s /proc/self/fd dev/fd
    mkdir dev/{pts,shm}
    mount -n -t devpts -o newinstance none dev/pts
    ln -s pts/ptmx dev/ptmx
    # systemd must not change the settings of the machine's kernel, or see other cgroups than the host's.
    mount -n -t proc none proc
    mount -n --bind -o ro proc/sys proc/sys
    mount -n -t sysfs -o ro none sys
    mount -n -t cgroup2 none sys/fs/cgroup
    cp -r "$repository/packaging" run
    touch usr/bin/zkfast
    mount -n --bind -o ro "$program" usr/bin/zkfast
    pivot_root . old
    export PATH=/usr/sbin:/usr/bin
    hash -r
    umount -n --lazy /old
}

# Leaves systemd nothing to start but the journal.
remove_services() {
    rm -rf /etc/systemd/system{,.conf.d}/* /lib/systemd/system/*.wants /etc/rc?.d/* /etc/fstab
    find /etc/init.d /lib/systemd/system-generators -mindepth 1 ! -name zookeeper ! -name systemd-sysv-generator -delete
    ln -s /dev/null /etc/systemd/system/systemd-journald-audit.socket
    printf '%s\n' '[Journal]' ReadKMsg=no > /etc/systemd/journald.conf
    tr -d - < /proc/sys/kernel/random/uuid > /etc/machine-id
}

# The machine may have the packages itself, with its own user and configuration. The host inherits neither.
forget_packages() {
    local file
    sed -i -E '/^(zookeeper|zkfast):/d' /etc/{passwd,shadow,group,gshadow}
    rm -rf /etc/zkfast /lib/systemd/system/{zookeeper,zkfast}.service{,.d}
    for file in /etc/{zookeeper,default/zookeeper,init.d/zookeeper}; do
        rm -rf "$file"
        cp -a "$unpacked$file" "$file"
    done
}

# Does what the installation of the packages zookeeper, zookeeperd and zkfast does.
install_packages() {
    [ -e /usr/bin/java ] || ln -sf /usr/lib/jvm/default-java/bin/java /usr/bin
    adduser --system --group --quiet --home /var/lib/zookeeper --no-create-home zookeeper
    install -d -o zookeeper -g zookeeper /var/{lib,log}/zookeeper
    ln -sfn conf_example /etc/zookeeper/conf
    ln -s /etc/zookeeper/conf/myid /var/lib/zookeeper
    update-rc.d zookeeper defaults
    # What the package's script does to the data at a purge.
    mkdir /var/lib/dpkg/info
    echo 'rm -rf /var/lib/zookeeper' > /var/lib/dpkg/info/zookeeper.postrm

    cd /run/packaging
    install -D -m 644 deb/zoo.cfg /etc/zkfast/zoo.cfg
    install -m 644 deb/debian/zkfast.default /etc/default/zkfast
    install -m 644 zkfast.service /lib/systemd/system
    sh deb/debian/zkfast.postinst configure

    # The operator is root, so sudo only has to change the user.
    mkdir -p /usr/local/bin
    cat > /usr/local/bin/sudo <<'END'
#!/bin/bash
[ "$1" = -u ] || exec "$@"
exec setpriv --reuid "$2" --regid "$2" --init-groups --reset-env "${@:3}"
END
    chmod +x /usr/local/bin/sudo
}

# Becomes PID 1 of the host.
boot() {
    local pid
    read -r pid _ < /proc/self/stat
    echo "$pid" > "$home/pid"
    ip link add eth0 type veth peer name "$name" netns "$outside"
    nsenter "--net=$outside" ip link set "$name" master bridge0 up
    ip address add "$address/24" dev eth0
    ip link set eth0 up
    ip link set lo up
    umask 022
    enter_root
    echo "$name" > /etc/hostname
    remove_services
    forget_packages
    install_packages
    echo up
    exec env -i container=test setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-audit_read \
        /lib/systemd/systemd --unit=systemd-journald.service &> /dev/null
}

outside=${outside:-}
[ -z "$outside" ] || boot

# systemd needs a cgroup. This one lies below the test's own, and has no limits.
group=$(findmnt --types cgroup2 --first-only --noheadings --output TARGET)$(sed -n 's/^0:://p' /proc/self/cgroup)/zkfast-host-$$
mkdir "$group"
(
    echo 0 > "$group/cgroup.procs"
    outside=/proc/$$/ns/net exec unshare --mount --net --pid --uts --ipc --cgroup --fork --kill-child bash "$0" "$@"
) &
host=$!
exec &> /dev/null
trap '' HUP INT TERM
cat
kill -KILL $host || true
# Polled: the kernel ends the host's processes in the background.
for _ in {1..300}; do
    if find "$group" -depth -type d -delete; then exit; fi
    sleep 0.1
done
exit 1
