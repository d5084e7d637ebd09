# Three nodes with TLS and users, and a mirror that keeps them a copy of another cluster.
tls: {secretName: ottla-tls}
auth: {secretName: ottla-users, superUsers: [admin]}
mirror:
  enabled: true
  from: primary.example.com:9094
  secretName: ottla-source
  excludeTopics: ["scratch-.*"]
