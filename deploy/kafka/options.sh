# shellcheck shell=bash
# What the substitutes for Kafka's tools share. As with those, the exit code of every failure is 1.
set -euo pipefail

fail() {
    echo "${0##*/}: $1" >&2
    exit 1
}

# read_options FLAGS OPTIONS ARGUMENT...: FLAGS and OPTIONS (which take a value) are the tool's own, separated by spaces. Sets
# `given` to the last value of each, `configs` to all of --config, and `client` to the command `ottla` for this cluster.
read_options() {
    local flags=$1 options="--bootstrap-server --command-config${2:+ $2}" name value
    local supported="In Ottla's image it has only: $options${flags:+ $flags}. For more, see: ottla --help"
    shift 2
    declare -gA given=()
    configs=()
    while (($#)); do
        name=${1%%=*}
        if [[ $1 == --help ]]; then
            echo "A substitute for Kafka's ${0##*/}. $supported"
            exit 0
        elif [[ $1 == --* && " $flags " == *" $1 "* ]]; then
            value=true
        elif [[ $name != --* || " $options " != *" $name "* ]]; then
            fail "this substitute lacks the option $name. $supported"
        elif [[ $1 == *=* ]]; then
            value=${1#*=}
        else
            [[ $# -gt 1 && $2 != --* ]] || fail "$name needs a value"
            shift
            value=$1
        fi
        shift
        given[$name]=$value
        [[ $name != --config ]] || configs+=("--config=$value")
    done
    [[ -n ${given[--bootstrap-server]:-} ]] || fail "--bootstrap-server is required"
    # Kafka's tools accept a listener's name before each address, and ignore it.
    client=(ottla "--bootstrap=$(sed -E 's|[A-Za-z0-9_-]+://||g' <<<"${given[--bootstrap-server]}")")
    client+=(${given[--command-config]:+"--command-config=${given[--command-config]}"})
}
