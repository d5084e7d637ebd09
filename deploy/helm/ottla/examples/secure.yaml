# Three nodes with both roles in three zones, with TLS, users and ACLs, for clients inside and outside of Kubernetes.
zones: {enabled: true}
tls: {secretName: ottla-tls}
auth: {secretName: ottla-users, superUsers: [admin], users: [alice]}
external: {enabled: true, type: NodePort}
schemaRegistry: {enabled: true}
settings:
  auto.create.topics.enable: false
  log.retention.bytes: 10000000000
topics:
  - {name: orders, partitions: 6}
  - {name: customers, partitions: 3, cleanupPolicy: compact}
