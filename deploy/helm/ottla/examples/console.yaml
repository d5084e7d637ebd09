# Three nodes with TLS and users, a console with sign-on behind an Ingress, and a NetworkPolicy. Create the Secrets first: see
# docs/operate/kubernetes-console.md.
tls: {secretName: ottla-tls}
auth: {secretName: ottla-users, superUsers: [admin]}
settings:
  ottla.audit.topic.enable: true
  sasl.enabled.mechanisms: [PLAIN, SCRAM-SHA-512, OAUTHBEARER]
  sasl.oauthbearer.jwks.endpoint.url: https://idp.example.com/jwks.json
  sasl.oauthbearer.expected.issuer: https://idp.example.com
  sasl.oauthbearer.expected.audience: kafka
console:
  enabled: true
  url: https://tools.example.com/kafka/
  oidc: {issuerUrl: "https://idp.example.com", clientId: console, secretName: ottla-oidc}
  ingress: {enabled: true, className: traefik, tlsSecretName: tools-tls}
networkPolicy:
  enabled: true
  clients:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}}
  console:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: traefik}}
  metrics:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
