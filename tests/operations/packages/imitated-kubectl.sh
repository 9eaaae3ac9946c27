# Sourced after imitated-pods.sh: the commands of kubectl that the manual's restore uses. The StatefulSet is statefulset.json, and
# the job "restore" is pod 9.
# shellcheck shell=bash disable=SC2154  # the caller sets $set

# Gives the StatefulSet the pods' specification in the file $1, and $2 replicas. As with OnDelete, no pod is replaced.
apply() { jq --argjson replicas "$2" '{spec: {$replicas, template: {spec: .}}}' "$1" > statefulset.json; }

# Applies the strategic merge patch on standard input, which may name only init containers.
patch_init_containers() {
    jq --slurpfile old statefulset.json '.spec.template.spec.initContainers as $patch | $old[0] |
        .spec.template.spec.initContainers |= (INDEX((. + $patch)[]; .name) | map(select(."$patch" != "delete")))' > patched.json
    mv patched.json statefulset.json
}

# Replaces pod $1. If the template has an init container, only that runs.
recreate() {
    stop_container "$1"
    jq '.spec.template.spec | .containers = .initContainers + .containers' statefulset.json > "$set-$1.json"
    # The file's name stays the same, so `create` must not keep the mounts.
    specifications[$1]=
    create "$1" "$set-$1.json"
    start_container "$1"
}

# Runs `kubectl exec` with the arguments $@.
execute() {
    local input=/dev/null pod
    if [ "$1" = -it ]; then set -- "$2" -- script -qec "${*:4}" /dev/null; fi
    if [ "$1" = -i ]; then input=- && shift; fi
    pod=${1/job\/restore/$set-9}
    if [ "$2" = -c ]; then
        [ "$3" = "$(jq -r '.containers[0].name' "${specifications[${pod##*-}]}")" ] || { echo "$pod does not run $3" >&2; exit 1; }
        shift 2
    fi
    if [ $input = - ]; then enter "$pod" "${@:3}"; else enter "$pod" "${@:3}" < $input; fi
}

kubectl() {
    local name
    case $* in
        "exec "*) execute "${@:2}" ;;
        "get statefulset $set -o json") cat statefulset.json ;;
        "patch statefulset $set --patch-file /dev/stdin") patch_init_containers ;;
        "patch statefulset $set -p "*) patch_init_containers <<< "$5" ;;
        "delete job restore") ;;
        "delete pod "*) for name in "${@:3}"; do recreate "${name##*-}"; done ;;
        "delete pvc/"*" pod/"*) mv "claims/${2#*/}" "lost-${2#*/}" && recreate "${3##*-}" ;;
        *) echo "not imitated: kubectl $*" >&2 && exit 1 ;;
    esac
}
