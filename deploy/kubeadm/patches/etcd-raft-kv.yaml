# kubeadm's patch for a static pod `etcd` that runs raft-kv. docs/kubeadm.md says how to use it.
spec:
  # The image runs as user 10001, but kubeadm's keys and data directory belong to root.
  securityContext:
    runAsUser: 0
    runAsGroup: 0
  # kubeadm mounts only `etcd.local.dataDir`, which is a link so that an upgrade copies nothing.
  # Both paths must equal `data-dir` in `etcd.local.extraArgs`.
  containers:
    - name: etcd
      volumeMounts:
        - name: raft-kv-data
          mountPath: /var/lib/etcd
  volumes:
    - name: raft-kv-data
      hostPath:
        path: /var/lib/etcd
        type: DirectoryOrCreate
