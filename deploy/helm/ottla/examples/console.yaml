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
  # The nodes' certificate also needs the name ottla-console.NAMESPACE.svc.
  tls: {secretName: ottla-tls}
  ingress: {enabled: true, className: haproxy, tlsSecretName: tools-tls}
networkPolicy:
  enabled: true
  clients:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}}
  console:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: haproxy-controller}}
  metrics:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
