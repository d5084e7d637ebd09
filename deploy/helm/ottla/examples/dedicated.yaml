# Coordinators apart from the brokers, and everything that the chart offers for production.
coordinators: {dedicated: true}
brokers: {replicas: 6}
zones: {enabled: true}
tls: {secretName: ottla-tls}
auth: {secretName: ottla-users, superUsers: [admin]}
external:
  enabled: true
  type: LoadBalancer
  host: kafka-{id}.example.com
  sourceRanges: [192.0.2.0/24]
  annotations:
    external-dns.alpha.kubernetes.io/hostname: kafka-{id}.example.com
settings: {ottla.audit.topic.enable: true}
schemaRegistry: {enabled: true}
tieredStorage: {url: "s3://example/ottla", region: eu-central-1, secretName: ottla-bucket}
monitoring:
  enabled: true
  # Its password is in ottla-users.
  user: prometheus
  labels: {release: prometheus}
  manualUrl: https://git.example.com/ottla/blob/main/docs
  dashboard: {enabled: true}
