{{/* The pod for one stopped node's volume, with a dict of root, component, id, command and subcommand. */}}
{{- define "raft-kv.volumePod" -}}
{{- $values := .root.Values -}}
{{- include "raft-kv.pod" .root }}
affinity: {{- include "raft-kv.affinity" (list .root .component) | nindent 2 }}
{{- with $values.archiver.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
terminationGracePeriodSeconds: 1
containers:
  - name: {{ .component }}
    {{- include "raft-kv.container" .root | nindent 4 }}
    command: {{ toJson .command }}
    {{- with $values.archiver.secret }}
    envFrom:
      - secretRef: {name: {{ quote . }}}
    {{- end }}
    env:
      - name: RAFT_KV_ID
        value: {{ quote .id }}
      {{- if $values.archiver.caSecret }}
      - {name: AWS_CA_BUNDLE, value: /etc/raft-kv/bucket/ca.crt}
      {{- end }}
      {{- include "raft-kv.dataEnv" .root | nindent 6 }}
      {{- if .subcommand }}
      {{- include "raft-kv.permitEnv" (list .root .subcommand) | nindent 6 }}
      {{- end }}
      {{- include "raft-kv.extra" (list $values.extraEnv 6) }}
    resources: {{ toJson $values.resources }}
    volumeMounts:
      - {name: data, mountPath: /var/lib/raft-kv}
      - {name: tmp, mountPath: /tmp}
      {{- if $values.archiver.caSecret }}
      - {name: bucket, mountPath: /etc/raft-kv/bucket, readOnly: true}
      {{- end }}
      {{- if $values.restore.identitySecret }}
      - {name: identity, mountPath: /etc/raft-kv/archive, readOnly: true}
      {{- end }}
      {{- include "raft-kv.extra" (list $values.extraVolumeMounts 6) }}
volumes:
  - name: data
    persistentVolumeClaim: {claimName: data-{{ include "raft-kv.name" .root }}-{{ .id }}}
  - {name: tmp, emptyDir: {}}
  {{- with $values.archiver.caSecret }}
  - name: bucket
    secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
  {{- end }}
  {{- with $values.restore.identitySecret }}
  - name: identity
    secret: {secretName: {{ quote . }}, defaultMode: 0440}
  {{- end }}
  {{- include "raft-kv.extra" (list $values.extraVolumes 2) }}
{{- end -}}

{{- if include "raft-kv.isStopped" . }}
{{- $name := include "raft-kv.name" . }}
{{- $restore := .Values.restore }}
{{- if and $restore.url .Values.maintenance }}
{{- fail "restore.url and maintenance exclude each other; set one of them" }}
{{- end }}
{{- if and $restore.url (eq (empty $restore.time) (empty $restore.revision)) }}
{{- fail "all nodes must restore the same moment; set either restore.time or restore.revision" }}
{{- end }}

{{- if $restore.url }}
{{- template "raft-kv.permit" list . "restore" "set-aside" }}
{{- end }}

{{- /*
Only the three initial members are restored. The others are emptied, and added again afterwards.
Three are a majority of the five replicas that the schema allows, so the addresses make a restore of
this installation's archive a replacement, and that of another's a copy. The chart cannot tell whose
archive it is given, and so must never pass --replaces.
*/}}
{{- range $index := until (int .Values.replicas) }}
{{- $id := add1 $index }}
{{- $claim := printf "data-%s-%d" $name $id }}
{{- if not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim) }}
---
# The StatefulSet takes this claim over.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels: {{- include "raft-kv.labels" (list $ "node") | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec: {{- include "raft-kv.claim" $ | nindent 2 }}
{{- end }}
---
{{- if $.Values.maintenance }}
# The image has no `sleep`. An empty node that knows no peer and may not bootstrap is just as idle.
{{- $idle := list "raft-kv" "--no-bootstrap" "--id=1" "--cluster=localhost:8001" "--bind=127.0.0.1:8001" "--data-dir=/tmp/idle" }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-maintenance-{{ $id }}
  {{- include "raft-kv.podMetadata" (list $ "maintenance") | nindent 2 }}
spec: {{- include "raft-kv.volumePod" (dict "root" $ "component" "maintenance" "id" $id "command" $idle) | nindent 2 }}
{{- else }}
{{- $moment := empty $restore.time | ternary (printf "--revision=%d" (int64 $restore.revision)) (print "--time=" $restore.time) }}
{{- $command := concat (list "raft-kv" "$(SUBCOMMAND)" $restore.url $moment "--replace") $restore.args }}
{{- if $restore.identitySecret }}
{{- $command = append $command "--identity=/etc/raft-kv/archive/identity" }}
{{- end }}
{{- $subcommand := "restore" }}
{{- if gt $id 3 }}
{{- $subcommand = "set-aside" }}
{{- $command = list "raft-kv" "$(SUBCOMMAND)" }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore-{{ $id }}-{{ include "raft-kv.hash" $ }}
  labels: {{- include "raft-kv.labels" (list $ "restore") | nindent 4 }}
spec:
  # A Job is refused while its node or a leader still runs. The retries outlast their shutdown.
  backoffLimit: 3
  template:
    metadata: {{- include "raft-kv.podMetadata" (list $ "restore") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "raft-kv.volumePod" (dict "root" $ "component" "restore" "id" $id "command" $command "subcommand" $subcommand) | nindent 6 }}
{{- end }}
{{- end }}
{{- end }}
