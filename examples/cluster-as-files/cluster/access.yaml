users:
  - {name: billing, passwordEnv: BILLING_PASSWORD}

acls:
  - {user: billing, allow: [read], topic: "shop.*", group: billing}
  # What `ottla diff` needs in a check of pull requests.
  - {user: ci, allow: [describe, describe-configs], topic: "*", cluster: true}
  - {user: ci, allow: [describe], group: "*"}

quotas:
  - {user: billing, produce: 10MiB, fetch: 20MiB}
