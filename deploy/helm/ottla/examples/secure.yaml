# Three nodes with both roles in three zones, with TLS, users and ACLs, for clients inside and outside of Kubernetes.
zones: {enabled: true}
tls: {secretName: ottla-tls}
auth: {secretName: ottla-users, superUsers: [admin], users: [alice]}
external: {enabled: true, type: NodePort}
schemaRegistry: {enabled: true}
settings:
  auto.create.topics.enable: false
  # Connections with an old password end within an hour. Remove this if a client cannot reauthenticate.
  connections.max.reauth.ms: 3600000
  log.retention.bytes: 10000000000
  # For `ottla audit`.
  ottla.audit.topic.enable: true
topics:
  - {name: orders, partitions: 6}
  - {name: customers, partitions: 3, cleanupPolicy: compact}
