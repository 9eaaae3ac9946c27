# What the scripts of cases.rs call. Each runs in a directory of its own; keys are made once, in the one above.
set -e
CA='basicConstraints=critical,CA:true\nkeyUsage=keyCertSign,cRLSign\n'
LEAF='basicConstraints=CA:false\n'

# key NAME TYPE makes NAME.key and a request for it. TYPE is rsaBITS, pssBITS, a curve, ed25519 or ed448.
key() {
    case $2 in
        rsa*) how="RSA -pkeyopt rsa_keygen_bits:${2#rsa} -quiet" ;;
        pss*) how="RSA-PSS -pkeyopt rsa_keygen_bits:${2#pss} -quiet" ;;
        ed*) how=$2 ;;
        *) how="EC -pkeyopt ec_paramgen_curve:$2" ;;
    esac
    made=../$1-$2/$1
    if [ ! -f "$made.key" ]; then
        mkdir "../$1-$2"
        openssl genpkey -algorithm $how -out "$made.key"
        openssl req -new -key "$made.key" -subj "/CN=$1" -out "$made.request"
    fi
    cp "$made.key" "$made.request" .
}

# cert NAME ISSUER EXTENSIONS [OPTION...] makes NAME.crt, of version 1 without extensions. Its subject is $SUBJECT or
# /CN=NAME, and its key NAME.key, on P-256 if there is none yet.
cert() {
    name=$1 issuer=$2 extensions=$3
    shift 3
    [ -f "$name.key" ] || key "$name" P-256
    [ -z "$extensions" ] || { printf "$extensions" > extensions; set -- -extfile extensions "$@"; }
    if [ "$issuer" = "$name" ]; then set -- -key "$name.key" "$@"; else set -- -CA "$issuer.crt" -CAkey "$issuer.key" "$@"; fi
    openssl x509 -req -in "$name.request" -subj "${SUBJECT:-/CN=$name}" -days 30 "$@" -out "$name.crt"
}

# chain NAME... says what is shown, the leaf first.
chain() {
    for name; do cat "$name.crt"; done > chain.crt
}

# root makes root.crt. Without a root.key it is the same one for all cases.
root() {
    if [ -f root.key ]; then
        SUBJECT= cert root root "$CA"
    elif [ -f ../root-P-256/root.crt ]; then
        cp ../root-P-256/root.* .
    else
        SUBJECT= cert root root "$CA"
        cp root.crt ../root-P-256/
    fi
}

# direct EXTENSIONS [OPTION...]: a root, and a leaf with these extensions.
direct() {
    root
    cert leaf root "$@"
    chain leaf
}

# through EXTENSIONS EXTENSIONS [OPTION...]: a root, an intermediate with the first extensions, and a leaf with the rest.
through() {
    root
    SUBJECT= cert mid root "$1"
    shift
    cert leaf mid "$@"
    chain leaf mid
}

# p12 FILE [OPTION...] puts leaf.key and the chain into a PKCS12 store.
p12() {
    file=$1
    shift
    openssl pkcs12 -export -inkey leaf.key -in chain.crt -name leaf -passout pass:secret1 "$@" -out "$file"
}

# sealed OPTION... puts them into a PEM file, with the key encrypted.
sealed() {
    openssl pkcs8 -topk8 -in leaf.key -passout pass:secret1 -provider default -provider legacy "$@" | cat - chain.crt > sealed.pem
}

# nss: the same as pk12util exports it, in BER.
nss() {
    p12 first.p12
    certutil -N -d . --empty-password
    pk12util -i first.p12 -d . -W secret1
    pk12util -o key.p12 -n leaf -d . -W secret1 "$@"
}
