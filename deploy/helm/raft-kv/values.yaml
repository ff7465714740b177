# README.md explains the procedures that use these values.

image:
  # The image of `cargo xtask dist`, in your registry.
  repository: raft-kv
  # By default, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The prefix of all names. By default it follows from the release's name. It must never change.
fullnameOverride: ""
clusterDomain: cluster.local

# The number of nodes, from 3 to 5. A change adds or removes members.
replicas: 3

# Whether a first `helm install` creates the cluster. The default is true, but an installation with
# `archiver.url` must choose, because the archive may have its data. `helm template` and Argo CD
# never create a cluster, whatever this says.
bootstrap: null

# Further flags of raft-kv, without their dashes, such as `quota: 512MiB`. For IPv6, set `bind` to
# "[::]:8001" and, with monitoring, `metrics-listen` to "[::]:8002".
settings: {}

# The keys and the cache of values get about 40 % of the memory limit; see "Size a node" in
# docs/operations.md. A CPU limit would make a leader miss heartbeats.
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 2Gi

storage:
  # About 2.5 times the data and its history. Kubernetes does not let these two change.
  size: 10Gi
  className: ""

# `required` puts each node on a worker of its own. Use `preferred` only for a trial.
antiAffinity: required
nodeSelector: {}
tolerations: []
priorityClassName: ""

# These apply to every pod: the nodes, the archiver, the Jobs and the maintenance pods.
podAnnotations: {}
podLabels: {}
# The items have the form of a container's `env`, a pod's `volumes` and a container's
# `volumeMounts`.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# The ID of the user and the group that run every pod and own its volumes. With `none`, the platform
# must assign them, as OpenShift does.
userId: 10001

tls:
  # Your own Secrets, each with ca.crt, tls.crt and tls.key. Without them, the chart creates a CA.
  nodeSecret: ""
  rootSecret: ""
  # With the chart's CA: the users who get a client certificate, in the Secret NAME-user-USER.
  users: []
  # The lifetime of the certificates that the chart's CA issues.
  days: 365

# Continuous backup.
archiver:
  # Such as s3://backups/db. The archiver runs if this is set.
  url: ""
  # A Secret with the AWS_* variables, or a service account with access. A restore uses them too.
  secret: ""
  serviceAccountName: ""
  # A Secret whose key `ca.crt` is the private CA of the S3 service, if it has one.
  caSecret: ""
  # The public keys from age-keygen for which the archive is encrypted.
  recipients: []
  # Further flags of `raft-cli backup --follow`, such as --retention=30d.
  args: []
  # While the bucket is down, up to 128 MiB of the log wait in memory.
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
    limits:
      memory: 1Gi

# While `url` is set, the nodes are stopped, and Jobs restore that archive into their volumes.
restore:
  url: ""
  # The moment: an RFC 3339 time or a revision. `raft-kv inspect URL` lists what can be restored.
  time: ""
  revision: 0
  # A Secret whose key `identity` is the private key of an encrypted archive.
  identitySecret: ""
  # Further flags of `raft-kv restore`, such as --timeline=NAME or --copy.
  args: []

# While this is true, the nodes are stopped, and an idle pod mounts each volume.
maintenance: false

monitoring:
  # Serves metrics on port 8002, without TLS or a log-in, and adds a PodMonitor and a
  # PrometheusRule. They need the Prometheus Operator.
  enabled: false
  # The labels by which your Prometheus selects them.
  labels: {}
  # Adds a ConfigMap with the dashboard, for Grafana's sidecar.
  dashboard: false
