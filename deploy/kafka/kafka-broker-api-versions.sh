#!/bin/bash
# For health checks: fails unless the cluster answers. Lists its brokers as Kafka's tool of this name does, but not their versions.
# shellcheck source=deploy/kafka/options.sh
source /opt/kafka/libs/options.sh
read_options "" "" "$@"
brokers=$("${client[@]}" cluster brokers --output json) || exit 1
sed -En '/"is_fenced":false/ s/.*"broker":([0-9]+),"address":"([^"]*)","rack":"?([^",]*).*/\2 (id: \1 rack: \3)/p' <<<"$brokers"
