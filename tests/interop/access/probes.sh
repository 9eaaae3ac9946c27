# shellcheck shell=bash disable=SC2154  # the test sets the ports, $log and $program
# The clients and peers of the access table. Each function succeeds if the server has admitted it.

# A session in plain text. The arguments are lines for the shell, before a write.
plain() { printf '%s\n' "$@" 'create -s /n' | "$program" cli --server "127.0.0.1:$plain" 2>&1 | grep '^Created /n'; }

# One command in such a session.
cli() { "$program" cli --server "127.0.0.1:$plain" "$@"; }

# Runs a probe with the login of the JAAS section $1.
sasl() { CLIENT_JVMFLAGS="-Djava.security.auth.login.config=jaas -Dzookeeper.sasl.clientconfig=$1" "${@:2}"; }

# Runs a probe on the TLS port, with the certificate $1.
x509() { ZKFAST_CA=ca.pem ZKFAST_CERT=$1.pem plain=$secure "${@:2}"; }

# A four-letter command in plain text.
word() (exec 3<> "/dev/tcp/127.0.0.1/$plain" && printf %s "$1" >&3 && grep -v 'not in the whitelist' <&3)

# A four-letter command over TLS, with the certificate $1, if any, and further options of OpenSSL.
tls() { printf srvr | openssl s_client -quiet -connect "127.0.0.1:$secure" ${1:+-cert "$1.pem"} "${@:2}" | grep Mode; }

# An AdminServer command $2 by the scheme $1, with further options of curl.
web() { curl --fail -sS --noproxy '*' --cacert ca.pem -o /dev/null "$1://127.0.0.1:$admin/commands/$2" "${@:3}"; }

# Starts server 2 with these further lines. Without a quorum, waits until one side has logged a refusal.
peer() {
    local home pid status=2 before
    local refusal='refused 127|SSL[A-Za-z]*Exception|SaslException|not authenticated|insecure connection|cannot be reached.*certificate'
    home=$(mktemp -d -p .) before=$(grep -cE "$refusal" "$log")
    echo 2 > "$home/myid"
    printf '%s\n' "dataDir=$home" "$@" | cat peer.cfg - > "$home/zoo.cfg"
    SERVER_JVMFLAGS=-Djava.security.auth.login.config=jaas "$program" --cores 1 "$home/zoo.cfg" > "$home/log" 2>&1 &
    pid=$!
    while [ $status = 2 ] && [ $SECONDS -lt 90 ]; do
        if "$program" status "$home/zoo.cfg" &> /dev/null; then
            status=0
        elif [ "$expects" = refusal ] && [ "$(cat "$log" "$home/log" | grep -cE "$refusal")" -gt "$before" ]; then
            status=1
        fi
        sleep 0.1
    done
    kill -9 $pid
    wait $pid
    tail -n 20 "$log" "$home/log"
    [ $status != 2 ] || exit 126
    return $status
}
