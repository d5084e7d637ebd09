apiVersion: v2
name: ottla
description: A message broker that speaks the Apache Kafka protocol
type: application
# `make gen` copies both from Cargo.toml. The second is the default tag of the images.
version: 0.2.0
appVersion: 0.2.0
# For `ordinals.start` and the label `apps.kubernetes.io/pod-index`, which make a pod's ordinal its node id.
kubeVersion: ">=1.32.0-0"
