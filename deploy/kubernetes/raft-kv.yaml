# Three nodes with mutual TLS, in any namespace. Needs Kubernetes 1.31 or later, three worker nodes
# and the Secret raft-kv-tls. deploy/README.md has the commands, including the one-time bootstrap.

# Gives each pod a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: raft-kv
  labels:
    app.kubernetes.io/name: raft-kv
spec:
  clusterIP: None
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: raft-kv
  ports:
    - name: https
      port: 8001
      targetPort: https
---
# Sends clients to the ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: raft-kv-client
  labels:
    app.kubernetes.io/name: raft-kv
spec:
  selector:
    app.kubernetes.io/name: raft-kv
  ports:
    - name: https
      port: 8001
      targetPort: https
---
# A drain evicts a node only while the others are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raft-kv
  labels:
    app.kubernetes.io/name: raft-kv
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: raft-kv
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raft-kv
  labels:
    app.kubernetes.io/name: raft-kv
spec:
  serviceName: raft-kv
  # Scaling does not change the membership, and RAFT_KV_CLUSTER must never change. For five nodes,
  # edit both before the bootstrap.
  replicas: 3
  # A pod's ordinal is its node id, and ids start at 1.
  ordinals:
    start: 1
  # The first pod cannot become ready alone. Updates still replace one ready pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: raft-kv
  template:
    metadata:
      labels:
        app.kubernetes.io/name: raft-kv
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Otherwise every mount would make the data files accessible to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: raft-kv
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: raft-kv
      containers:
        - name: raft-kv
          # Built from deploy/docker/Dockerfile. Prefix the name with your registry.
          image: raft-kv:0.3.0
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: RAFT_KV_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: RAFT_KV_CLUSTER
              value: "raft-kv-1.raft-kv.$(NAMESPACE).svc:8001,\
                raft-kv-2.raft-kv.$(NAMESPACE).svc:8001,\
                raft-kv-3.raft-kv.$(NAMESPACE).svc:8001"
            # Never remove this: pods that lose their volumes would create a second, empty cluster.
            - name: RAFT_KV_NO_BOOTSTRAP
              value: "true"
            # A wildcard, because the pod's own name may not resolve yet. For IPv6, use [::]:8001.
            - name: RAFT_KV_BIND
              value: 0.0.0.0:8001
            - name: RAFT_KV_DATA_DIR
              value: /var/lib/raft-kv/data
            - name: RAFT_KV_CERTS_DIR
              value: /etc/raft-kv/certs
            # localhost is for kubectl port-forward.
            - name: RAFT_KV_ALLOW_HOST
              value: "localhost,raft-kv-client,raft-kv-client.$(NAMESPACE).svc,\
                raft-kv-client.$(NAMESPACE).svc.cluster.local"
            # For `kubectl exec raft-kv-1 -- raft-cli status`.
            - name: RAFT_CLUSTER
              value: $(RAFT_KV_CLUSTER)
            - name: RAFT_CERTS_DIR
              value: $(RAFT_KV_CERTS_DIR)
          ports:
            - name: https
              containerPort: 8001
          # The port opens once the node has read its log.
          startupProbe:
            httpGet: {scheme: HTTPS, port: https, path: /livez}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 150
          # Passes without a quorum, so that an outage does not restart the remaining nodes.
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /livez}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /readyz}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          resources:
            # There is no CPU limit, because a throttled leader misses heartbeats.
            requests:
              cpu: 500m
              memory: 2Gi
            # The default quota follows this limit.
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/raft-kv
            # Without subPath, so that the node sees a renewed Secret and reloads it.
            - name: certs
              mountPath: /etc/raft-kv/certs
              readOnly: true
      volumes:
        - name: certs
          secret:
            secretName: raft-kv-tls
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
