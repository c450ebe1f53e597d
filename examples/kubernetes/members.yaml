apiVersion: apps/v1
kind: StatefulSet
metadata: {name: demo}
spec:
  replicas: 3
  serviceName: demo
  selector: {matchLabels: {cluster-name: demo}}
  # All at once: only the member with the newest data can lead, and that need not be the first.
  podManagementPolicy: Parallel
  template:
    metadata: {labels: {cluster-name: demo}}
    spec:
      serviceAccountName: demo
      # A leader hands over and stops within a minute.
      terminationGracePeriodSeconds: 90
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {cluster-name: demo}}
      securityContext:
        runAsNonRoot: true
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch # PostgreSQL refuses data that the group may write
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
        - {name: PATRONI_SUPERUSER_PASSWORD, valueFrom: {secretKeyRef: {name: demo, key: superuser}}}
        - {name: PATRONI_REPLICATION_PASSWORD, valueFrom: {secretKeyRef: {name: demo, key: replication}}}
        - {name: PATRONI_RESTAPI_PASSWORD, valueFrom: {secretKeyRef: {name: demo, key: restapi}}}
        ports: [{name: postgresql, containerPort: 5432}, {name: rest, containerPort: 8008}]
        # A member that starts while the API server is away waits for it, for an hour.
        startupProbe:
          httpGet: {path: /liveness, port: rest}
          periodSeconds: 2
          failureThreshold: 1800
        # Whether the agent's loop turns, and nothing else: a primary without store or replicas is not killed.
        livenessProbe:
          httpGet: {path: /liveness, port: rest}
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readiness, port: rest}
          periodSeconds: 5
        # No limit for the processor: an agent that is held back misses its deadline.
        resources: {requests: {cpu: 250m, memory: 512Mi}}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: settings, mountPath: /etc/pgregent}
        - {name: sockets, mountPath: /var/run/postgresql}
        - {name: shared, mountPath: /dev/shm}
      volumes:
      - {name: settings, configMap: {name: demo-settings}}
      - {name: sockets, emptyDir: {medium: Memory}}
      - {name: shared, emptyDir: {medium: Memory}} # for parallel queries, which 64 MB are too little for
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOncePod] # no second Pod beside one that only seems to be gone
      resources: {requests: {storage: 10Gi}}
---
# One at a time is moved to another node.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: demo}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {cluster-name: demo}}
