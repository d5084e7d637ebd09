#!/bin/bash
# What compose files do with Kafka's tool of this name, by `ottla topic`.
# shellcheck source=deploy/kafka/options.sh
source /opt/kafka/libs/options.sh
read_options "--list --create --describe --delete --if-not-exists --if-exists --exclude-internal" \
    "--topic --partitions --replication-factor --config" "$@"
topic=${given[--topic]:-}

# Sets `topics` to the names that --topic matches, which is a regular expression; without it, to all.
find_topics() {
    local internal=(--internal) table
    [[ -z ${given[--exclude-internal]:-} ]] || internal=()
    table=$("${client[@]}" topic list "${internal[@]}" --output json) || exit 1
    local pattern=${topic:-.*} names
    # grep's exit code 1 only says that nothing matches.
    names=$(sed -E 's/.*"topic":"([^"]*)".*/\1/' <<<"$table" | grep -Ex -e "${pattern//,/|}") || (($? == 1)) || exit 1
    topics=()
    [[ -z $names ]] || mapfile -t topics <<<"$names"
}

find_existing_topics() {
    find_topics
    [[ ${#topics[@]} -gt 0 || -z $topic || -n ${given[--if-exists]:-} ]] || fail "Topic '$topic' does not exist as expected"
}

action=
for flag in --list --create --describe --delete; do action+=${given[$flag]:+$flag}; done
case $action in
    --list)
        find_topics
        for name in "${topics[@]}"; do echo "$name"; done
        ;;
    --create)
        [[ -n $topic ]] || fail "--create needs --topic"
        said=$("${client[@]}" topic create "${configs[@]}" ${given[--if-not-exists]:+--if-not-exists} \
            ${given[--partitions]:+"--partitions=${given[--partitions]}"} \
            ${given[--replication-factor]:+"--replicas=${given[--replication-factor]}"} -- "$topic") || exit 1
        [[ $said != *created ]] || echo "Created topic $topic."
        ;;
    --describe)
        find_existing_topics
        for name in "${topics[@]}"; do "${client[@]}" topic describe -- "$name" || exit 1; done
        ;;
    --delete)
        [[ -n $topic ]] || fail "--delete needs --topic"
        find_existing_topics
        ((${#topics[@]} == 0)) || "${client[@]}" topic delete --yes -- "${topics[@]}" >/dev/null || exit 1
        ;;
    *) fail "give exactly one of --list, --create, --describe and --delete" ;;
esac
