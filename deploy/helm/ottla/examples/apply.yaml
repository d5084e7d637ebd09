# Three nodes with TLS and authentication, whose topics, users and ACLs change with `helm upgrade`. Create the Secrets first: see
# docs/operate/kubernetes-apply.md.
tls: {secretName: ottla-tls}
auth: {secretName: ottla-users, superUsers: [admin]}
schemaRegistry: {enabled: true}
apply:
  enabled: true
  secretName: ottla-passwords
  topics:
    - {name: shop.orders, partitions: 3, settings: {retention.ms: 7d}}
  users:
    - {name: anna@example.com, passwordEnv: ANNA_PASSWORD}
  acls:
    - {user: anna@example.com, allow: [read], topic: "shop.*", group: reports}
  quotas:
    - {user: anna@example.com, fetch: 10MiB}
  schemas:
    - {subject: shop.orders-value, schema: '{"type": "string"}', type: avro}
