apiVersion: v2
name: raft-kv
description: A replicated key-value store that speaks etcd's v3 API
type: application
version: 0.5.0
appVersion: "0.5.0"
# For the first ordinal of a StatefulSet, and for the label with a pod's ordinal.
kubeVersion: ">=1.31.0-0"
