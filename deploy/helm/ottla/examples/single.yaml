# One node, without replicas.
brokers:
  replicas: 1
  storage: {size: 10Gi}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
schemaRegistry: {enabled: true}
topics:
  - {name: orders, partitions: 3}
