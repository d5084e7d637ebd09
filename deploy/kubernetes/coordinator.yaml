# Generated from deploy/helm/ottla with examples/manifests.yaml by `make gen`.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coordinator
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: coordinator
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/component: coordinator
---
apiVersion: v1
kind: Service
metadata:
  name: coordinator
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: coordinator
spec:
  clusterIP: None
  # Nodes have to find each other before they are ready, and a broker that catches up may lead partitions.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: coordinator
  ports:
    - {name: controller, port: 9093, targetPort: controller}
    - {name: http, port: 9095, targetPort: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: coordinator
spec:
  serviceName: coordinator
  replicas: 3
  ordinals: {start: 101}
  podManagementPolicy: Parallel
  minReadySeconds: 30
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/component: coordinator
  template:
    metadata:
      labels:
        app.kubernetes.io/component: coordinator
        app.kubernetes.io/name: ottla
    spec:
      # Leaderships are moved and the logs are closed before the process ends.
      terminationGracePeriodSeconds: 60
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
                  app.kubernetes.io/component: coordinator
                  app.kubernetes.io/name: ottla
              topologyKey: kubernetes.io/hostname
      containers:
        - name: coordinator
          image: "ottla-coordinator:latest"
          imagePullPolicy: IfNotPresent
          env:
            - {name: KAFKA_NODE_ID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: KAFKA_CONTROLLER_QUORUM_VOTERS, value: "101@coordinator-101.coordinator:9093,102@coordinator-102.coordinator:9093,103@coordinator-103.coordinator:9093"}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
            - {name: KAFKA_OTTLA_LOG_FORMAT, value: "json"}
          ports:
            - {name: controller, containerPort: 9093}
            - {name: http, containerPort: 9095}
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 1
            failureThreshold: 120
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
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 256Mi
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
          requests: {storage: 4Gi}
