apiVersion: apps/v1
kind: StatefulSet
metadata: {name: demo}
spec:
  replicas: 3
  serviceName: demo
  selector: {matchLabels: {cluster-name: demo}}
  # Start all Pods at once, because the member with the newest data may not be the first.
  podManagementPolicy: Parallel
  template:
    metadata: {labels: {cluster-name: demo}}
    spec:
      serviceAccountName: demo
      # A leader switches over and stops within a minute, after at most four for proxies that keep sessions.
      terminationGracePeriodSeconds: 330
      affinity:
        podAntiAffinity:
          # Two members on one node would be lost together, with the commits that only they have.
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector: {matchLabels: {cluster-name: demo}}
      securityContext:
        runAsNonRoot: true
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch # PostgreSQL refuses a group-writable data directory
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: postgres
        image: pgregent
        imagePullPolicy: IfNotPresent
        env:
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: PATRONI_KUBERNETES_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: '$(POD_IP):5432'}
        - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: '$(POD_IP):8008'}
        ports: [{name: postgresql, containerPort: 5432}, {name: rest, containerPort: 8008}]
        # Let a starting member wait up to an hour for an unreachable API server.
        startupProbe:
          httpGet: {path: /liveness, port: rest, scheme: HTTPS}
          periodSeconds: 2
          failureThreshold: 1800
        # Checks only that the HA loop runs, so a primary is not killed for losing the DCS or its replicas.
        livenessProbe:
          httpGet: {path: /liveness, port: rest, scheme: HTTPS}
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readiness, port: rest, scheme: HTTPS}
          periodSeconds: 5
        # No CPU limit, because a throttled agent can miss its lease deadline.
        resources: {requests: {cpu: 250m}, limits: {memory: 1Gi}}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: settings, mountPath: /etc/pgregent}
        - {name: secret, mountPath: /secret}
        - {name: pki, mountPath: /pki}
        - {name: sockets, mountPath: /var/run/postgresql}
        - {name: shared, mountPath: /dev/shm}
      volumes:
      - {name: settings, configMap: {name: demo-settings}}
      - {name: secret, secret: {secretName: demo, defaultMode: 0400}}
      - {name: pki, emptyDir: {medium: Memory}} # keeps the CA's key out of the snapshots of volumes
      - {name: sockets, emptyDir: {medium: Memory}}
      - {name: shared, emptyDir: {medium: Memory}} # the default of 64 MB is too small for parallel queries
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOncePod] # keeps a second Pod off the volume while the first may still run
      resources: {requests: {storage: 10Gi}}
---
# Evict one member at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: demo}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {cluster-name: demo}}
