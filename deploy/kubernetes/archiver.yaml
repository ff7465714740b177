# Continuous backup of the cluster of raft-kv.yaml, in its namespace. Needs the Secrets
# raft-kv-archiver and raft-kv-archiver-tls; deploy/README.md has the commands.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: raft-kv-archiver
  labels:
    app.kubernetes.io/name: raft-kv-archiver
spec:
  # An update runs two for a moment, which does the archive no harm.
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: raft-kv-archiver
  template:
    metadata:
      labels:
        app.kubernetes.io/name: raft-kv-archiver
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: archiver
          # Built from deploy/docker/Dockerfile. Prefix the name with your registry.
          image: raft-kv:0.3.0
          command: [raft-cli]
          args: [backup, --follow, $(ARCHIVE_URL), --recipient, $(ARCHIVE_RECIPIENT)]
          # ARCHIVE_URL, ARCHIVE_RECIPIENT and the AWS_* variables.
          envFrom:
            - secretRef:
                name: raft-kv-archiver
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Every node, because any of them may be the only one that still has a part of the log.
            - name: RAFT_CLUSTER
              value: "raft-kv-1.raft-kv.$(NAMESPACE).svc:8001,\
                raft-kv-2.raft-kv.$(NAMESPACE).svc:8001,\
                raft-kv-3.raft-kv.$(NAMESPACE).svc:8001"
            - name: RAFT_CERTS_DIR
              value: /etc/raft-kv/certs
            # A compressed full backup waits here for its upload.
            - name: TMPDIR
              value: /spool
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
            # While the bucket is down, up to 128 MiB of the log wait in memory.
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: spool
              mountPath: /spool
            - name: certs
              mountPath: /etc/raft-kv/certs
              readOnly: true
      volumes:
        - name: spool
          emptyDir: {}
        - name: certs
          secret:
            secretName: raft-kv-archiver-tls
            defaultMode: 0440
