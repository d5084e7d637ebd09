# By default, three pods that are both broker and coordinator. See examples/, and docs/operate/kubernetes.md.

image:
  # Where ottla-broker, ottla-coordinator and ottla are, such as registry.example.com/team. Empty: the nodes have them.
  registry: ""
  # The brokers' image, below that registry or with its own, such as registry.example.com/team/broker. Empty: ottla-broker.
  repository: ""
  # Empty: the chart's appVersion. Put a tag such as "1.0" or "007" in quotes, or YAML changes it.
  tag: ""
  # sha256:..., which decides instead of the tag.
  digest: ""
  # The same for the image of dedicated coordinators.
  coordinator: {repository: "", digest: ""}
  # The same for the image of the command, which the hook `apply`, the mirror and the table writer run. Empty: ottla.
  apply: {repository: "", digest: ""}
  mirror: {repository: "", digest: ""}
  tables: {repository: "", digest: ""}
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

brokers:
  # Their node ids begin at 1. Drain a broker before you lower this.
  replicas: 3
  # Kubernetes refuses to change these later. An empty className is the cluster's default.
  storage: {size: 100Gi, className: ""}
  resources:
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 4Gi}
  # Whether each needs a machine of its own: required, preferred or none.
  antiAffinity: required
  podLabels: {}
  podAnnotations: {}
  # These are as in a pod.
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  serviceAccountName: ""
  env: []
  volumes: []
  volumeMounts: []
  initContainers: []
  # Further containers, such as a proxy. A pod is ready only while all its containers are.
  extraContainers: []

# The nodes of the metadata quorum: Kafka's controllers.
coordinators:
  # true: in pods of their own, with node ids from 101. false: inside the first brokers. It cannot be changed later.
  dedicated: false
  # 1, 3 or 5. Inside brokers, at most as many as there are of those.
  replicas: 3
  # An upgrade to fewer of them is refused, unless this confirms how many are left after `ottla cluster remove-voter`.
  shrunkTo: 0
  # Only for dedicated ones, which also take all other keys of `brokers`.
  storage: {size: 4Gi, className: ""}
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  antiAffinity: required

# Keys of server.properties for all nodes, such as `log.retention.hours: 72`. With three brokers or more, default.replication.factor is 3
# and min.insync.replicas is 2, unless they are set here. With tls or auth, the listeners for clients are named CLIENTS and EXTERNAL.
# A list is joined as its key demands: most with commas, super.users with semicolons, PEM and JAAS as lines.
settings: {}

# Created when a broker starts, if they are missing: {name: orders, partitions: 6}, optionally with replicas, cleanupPolicy and
# settings, such as {retention.ms: 86400000}. A change restarts the brokers, and leaves existing topics as they are. See also `apply`.
topics: []

# After each install and upgrade, a Job runs `ottla apply`. It also changes what exists, and restarts no broker.
# See docs/operate/kubernetes-apply.md.
apply:
  enabled: false
  # In the format of docs/operate/cluster-as-files.md.
  topics: []
  users: []
  acls: []
  quotas: []
  schemas: []
  # Further files in that format, and the schemas that they name: the text of each under its file name. They are stored in a ConfigMap.
  files: {}
  # A Secret whose keys become environment variables. A user's passwordEnv names one of them.
  secretName: ""
  # Prefixes such as shop.*. Topics and their ACLs that match one are DELETED unless they are listed above.
  prune: []
  # Allows settings that delete existing records, end compaction or lift a protection. Set it for one upgrade only.
  allowDataLoss: false
  # With auth, the user that makes the changes. Empty: the first of auth.superUsers.
  user: ""
  # More arguments of `ottla apply`, such as --throttle=10MiB.
  extraArgs: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 512Mi}
  podLabels: {}
  podAnnotations: {}
  # These are as in a pod.
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  serviceAccountName: ""
  env: []

zones:
  # Spreads the pods over the zones, and makes a broker's zone its rack. Needs Kubernetes 1.35, or PodTopologyLabelsAdmission in 1.34.
  enabled: false

disruptionBudget:
  enabled: true
  # One at a time, since min.insync.replicas=2 needs two of three replicas. A pod that is catching up counts as unavailable.
  maxUnavailable: 1

# How long a pod must have been in sync before an update takes the next. DNS caches may have its old address for 30 seconds.
# Kubernetes before 1.34 ignores it for these StatefulSets.
minReadySeconds: 30

# For clients outside of Kubernetes: a Service for each broker, and one to bootstrap. `{id}` stands for the node id, or for `bootstrap`.
external:
  # It requires auth or tls.clientCertificates.
  enabled: false
  # Allows it without them. Everybody who can connect then has full access.
  allowAnonymous: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The name under which clients reach a broker, such as kafka-{id}.example.com. Empty, with NodePort: the address of its machine.
  host: ""
  # NodePort: the port to bootstrap. A broker's is this plus its id. Kubernetes picks ports up to 30085 last for other Services.
  nodePort: 30000
  # LoadBalancer: the port of each, and the networks that may connect.
  port: 9092
  sourceRanges: []
  # Local keeps the clients' addresses, for ACLs and limits by address. Only a broker's own machine then forwards to it.
  trafficPolicy: Cluster
  annotations: {}

tls:
  # A Secret with tls.key, tls.crt and ca.crt. With it, all listeners use TLS.
  secretName: ""
  # Whether clients need a certificate that ca.crt has signed (mTLS).
  clientCertificates: false
  # Without auth, while the certificate's subject is changed: the old and the new one, such as CN=ottla. See docs/secure/kubernetes.md.
  nodeSubjects: []

auth:
  # A Secret with a password under each user's name, also for those of nodeUsers. With it, all listeners require a login.
  secretName: ""
  # They may do everything. At least one.
  superUsers: []
  # They may do what ACLs allow them.
  users: []
  # Nodes authenticate as the first, and accept all as nodes. A second one is for changing their password: see docs/secure/kubernetes.md.
  nodeUsers: [ottla-node]

schemaRegistry:
  # On port 8081 of the Service RELEASE-registry, with the same TLS and users.
  enabled: false

# The web console, on port 8080 of the Service RELEASE-console. See docs/operate/kubernetes-console.md.
console:
  enabled: false
  # What visitors open, such as https://tools.example.com/kafka/. The Ingress and sign-on require it.
  url: ""
  # Whether the console refuses all changes.
  readOnly: false
  # Addresses or networks of proxies, such as the Ingress controller's pods, through which the console accepts passwords and tokens.
  trustedProxies: []
  # Sign-on with OpenID Connect. It requires auth, and OAUTHBEARER in settings: see examples/console.yaml.
  oidc:
    issuerUrl: ""
    clientId: ""
    # A Secret with the key client-secret. Empty for a public client.
    secretName: ""
    # Empty: openid and profile.
    scopes: []
    # Only if the provider must be asked for the audience that the brokers expect.
    audience: ""
    # A Secret with ca.crt, if the provider has a private CA. The listeners then also use it to fetch the provider's keys.
    caSecretName: ""
  tls:
    # A Secret with tls.key and tls.crt, which may be that of the nodes. With it, the console's port uses HTTPS.
    # An Ingress requires it, so that passwords are encrypted up to the brokers.
    secretName: ""
  # The port of a proxy in brokers.extraContainers, such as oauth2-proxy. The Service then leads to that port, and the console listens
  # only on 127.0.0.1:8080 and trusts the proxy.
  proxyPort: 0
  # These annotations and those of the Ingress override the chart's own for session affinity. An empty value removes one.
  service:
    annotations: {}
  ingress:
    enabled: false
    # Empty: the cluster's default.
    className: ""
    # A Secret with the certificate for the host in url. Empty: the controller's default, or that of a load balancer before it.
    tlsSecretName: ""
    # Allows an Ingress without auth, such as one that authenticates visitors itself. Everybody who passes it has full access.
    allowAnonymous: false
    # Allows an Ingress without console.tls, such as in a service mesh that encrypts the traffic between pods.
    allowUnencrypted: false
    annotations: {}

# Restricts who may connect to the nodes, besides the pods of this release. See docs/secure/kubernetes.md.
networkPolicy:
  enabled: false
  # Each list is like `from` in a NetworkPolicy. Empty: the pods of this namespace. For Kafka clients and the schema registry:
  clients: []
  # For the console, such as the Ingress controller:
  console: []
  # For port 9095, such as Prometheus:
  metrics: []
  # For the listener of `external`. Empty: every address, also those of pods.
  external: []

# Further objects to install with the release. An entry that is a string is rendered as a template.
extraObjects: []

# The bucket for tiered topics. With zones.enabled, it also serves relayed topics: see examples/relay.yaml.
tieredStorage:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX
  url: ""
  # Only for S3.
  region: ""
  # Only for another server than the cloud's usual one.
  endpoint: ""
  # A Secret with variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY, or
  # AZURE_STORAGE_CONNECTION_STRING. For a workload identity, see docs/data/tiering.md.
  secretName: ""

# Makes this cluster a standby: a pod runs `ottla migrate --follow` from another cluster to this one. Turn it off after a promotion.
mirror:
  enabled: false
  # The source's brokers, such as primary1:9092,primary2:9092. Empty: bootstrap.servers of the Secret's client.properties.
  from: ""
  # A Secret with client.properties for the source, and the files that it names. They are mounted at /etc/ottla/source.
  secretName: ""
  # Regular expressions for whole names. Empty: all topics, and all groups.
  topics: []
  excludeTopics: []
  groups: []
  # With auth, the mirror's user in this cluster. Empty: the first of auth.superUsers.
  user: ""
  # More arguments of `ottla migrate`, such as --rate=50MiB or --allow-wider-access.
  extraArgs: []
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 2Gi}
  podLabels: {}
  podAnnotations: {}
  # These are as in a pod.
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  serviceAccountName: ""
  env: []

# Writes topics to Apache Iceberg tables: a pod runs `ottla table sync`. See docs/data/tables-service.md.
tables:
  enabled: false
  # Topic names, or regular expressions for whole names.
  topics: []
  excludeTopics: []
  # The URL of a REST catalog, the namespace of the tables, and the warehouse if the catalog has several.
  catalog: ""
  namespace: ""
  warehouse: ""
  # Instead of a catalog: s3://, gs:// or az://BUCKET/PREFIX.
  to: ""
  # A Secret whose keys become environment variables, such as OTTLA_CATALOG_TOKEN and AWS_SECRET_ACCESS_KEY.
  secretName: ""
  # A Secret with files that extraArgs or variables name. They are mounted at /etc/ottla/tables.
  filesSecretName: ""
  # With auth, the writer's user in this cluster. Empty: the first of auth.superUsers.
  user: ""
  # More arguments of `ottla table sync`, such as --commit-interval=5m.
  extraArgs: []
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  podLabels: {}
  podAnnotations: {}
  # These are as in a pod.
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  serviceAccountName: ""
  env: []

monitoring:
  # A ServiceMonitor and a PrometheusRule, for the Prometheus Operator.
  enabled: false
  # With auth, the brokers name topics and groups only to this user, who needs no ACL. With tls, their port 9095 then uses HTTPS.
  # The password is in the Secret of auth, under the user's name. Empty: prometheus if `enabled` is true, otherwise nobody.
  user: ""
  # Another Secret with that password, for a SCRAM user that you create, as in a cluster with only client certificates.
  secretName: ""
  # They cover all clusters that one Prometheus scrapes, so turn them off in further releases.
  alerts: true
  # By which your Prometheus selects the ServiceMonitor and the PrometheusRule.
  labels: {}
  # The URL of the directory `docs` in your copy of the repository. With it, each alert links to its runbook in the annotation runbook_url.
  manualUrl: ""
  # A ConfigMap with the label grafana_dashboard: "1", which Grafana's sidecar loads. It covers all clusters, so enable it in one release.
  dashboard:
    enabled: false
    # A namespace that the sidecar watches. Empty: that of the release.
    namespace: ""
    labels: {}
    annotations: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# Leaves the ids 65532 out of podSecurityContext, so that OpenShift assigns those of the project.
openshift: false

# Takes the place of the release's name in all names: NAME-broker, NAME-registry. It cannot be changed later, since volumes are found by name.
fullnameOverride: ""

# Names and selectors without the release's name, as in deploy/kubernetes. Such a release needs a namespace to itself.
plainNames: false
