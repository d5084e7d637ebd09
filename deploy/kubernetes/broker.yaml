# Generated from deploy/helm/ottla with examples/manifests.yaml by `make gen`.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: broker
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: broker
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/component: broker
---
apiVersion: v1
kind: Service
metadata:
  name: broker
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: broker
spec:
  clusterIP: None
  # Nodes have to find each other before they are ready, and a broker that catches up may lead partitions.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: broker
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: http, port: 9095, targetPort: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: broker
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: broker
spec:
  serviceName: broker
  replicas: 3
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  minReadySeconds: 30
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/component: broker
  template:
    metadata:
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/name: ottla
    spec:
      # Leaderships are moved and the logs are closed before the process ends.
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: false
      # A service named `kafka` would add its own KAFKA_* variables to ours.
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchLabels:
                  app.kubernetes.io/component: broker
                  app.kubernetes.io/name: ottla
              topologyKey: kubernetes.io/hostname
      containers:
        - name: broker
          image: "ottla-broker:latest"
          imagePullPolicy: IfNotPresent
          env:
            - {name: KAFKA_NODE_ID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://$(POD_NAME).broker.$(POD_NAMESPACE).svc:9092"}
            - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: "CONTROLLER"}
            - {name: KAFKA_CONTROLLER_QUORUM_VOTERS, value: "101@coordinator-101.coordinator:9093,102@coordinator-102.coordinator:9093,103@coordinator-103.coordinator:9093"}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_INTER_BROKER_LISTENER_NAME, value: "PLAINTEXT"}
            - {name: KAFKA_LISTENERS, value: "PLAINTEXT://0.0.0.0:9092"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
            - {name: KAFKA_OTTLA_LOG_FORMAT, value: "json"}
            - {name: KAFKA_PROCESS_ROLES, value: "broker"}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: http, containerPort: 9095}
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 1
            failureThreshold: 600
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Not /readyz: an update or a drain continues with the next pod when this one is ready.
          readinessProbe:
            httpGet: {path: /in-sync, port: http}
            periodSeconds: 2
            timeoutSeconds: 3
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: "1"
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ottla}
  volumeClaimTemplates:
    # The API server adds apiVersion and kind if they are missing, which Argo CD then reports as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
