{{- define "raft-kv.name" -}}
{{- $name := contains "raft-kv" .Release.Name | ternary .Release.Name (print .Release.Name "-raft-kv") -}}
{{- $name = .Values.fullnameOverride | default $name -}}
{{- if gt (len $name) 40 -}}
{{- fail (printf "the name %s is longer than 40 characters; set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The labels of one component. Takes a list of the root context and the component. */}}
{{- define "raft-kv.labels" -}}
app.kubernetes.io/name: raft-kv
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{/* The addresses of the first nodes. Takes a list of the root context and their number. */}}
{{- define "raft-kv.addresses" -}}
{{- $root := first . -}}
{{- $name := include "raft-kv.name" $root -}}
{{- range $index := until (int (last .)) -}}
{{- if $index }},{{ end }}{{ $name }}-{{ add1 $index }}.{{ $name }}.{{ $root.Release.Namespace }}.svc:8001
{{- end -}}
{{- end -}}

{{/* Empty while the nodes run. */}}
{{- define "raft-kv.isStopped" -}}
{{- if or .Values.maintenance .Values.restore.url }}true{{ end -}}
{{- end -}}

{{/* A Job cannot be changed, so its name ends with this hash of everything that could change it. */}}
{{- define "raft-kv.hash" -}}
{{- list .Release.Revision .Values .Chart.Version .Chart.AppVersion | toJson | sha256sum | trunc 8 -}}
{{- end -}}

{{/* The nodes restart when this changes. */}}
{{- define "raft-kv.podHash" -}}
{{- include "raft-kv.nodePod" . | fromYaml | toJson | sha256sum | trunc 16 -}}
{{- end -}}

{{/* Which of the first nodes are ready, in JSON. Takes the same list as the addresses. */}}
{{- define "raft-kv.readyIds" -}}
{{- $root := first . -}}
{{- $ready := list -}}
{{- range $id := seq (int (last .)) | splitList " " -}}
{{- $pod := print (include "raft-kv.name" $root) "-" $id -}}
{{- range lookup "v1" "Pod" $root.Release.Namespace $pod | dig "status" "conditions" list -}}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $ready = append $ready $id }}{{ end -}}
{{- end -}}
{{- end -}}
{{- toJson $ready -}}
{{- end -}}

{{/* What all pods have in common. */}}
{{- define "raft-kv.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  {{- /* Otherwise every mount would make the data files accessible to the group. */}}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end -}}

{{/* What all containers have in common. */}}
{{- define "raft-kv.container" -}}
image: {{ printf "%s:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end -}}

{{/* Spreads the pods of a component over workers and zones. Takes the same list as the labels. */}}
{{- define "raft-kv.affinity" -}}
{{- $selector := dict "matchLabels" (include "raft-kv.labels" . | fromYaml) | toJson -}}
podAntiAffinity:
  {{- if eq (first .).Values.antiAffinity "required" }}
  requiredDuringSchedulingIgnoredDuringExecution:
    - {topologyKey: kubernetes.io/hostname, labelSelector: {{ $selector }}}
  {{- end }}
  preferredDuringSchedulingIgnoredDuringExecution:
    {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
    - weight: 100
      podAffinityTerm: {topologyKey: {{ . }}, labelSelector: {{ $selector }}}
    {{- end }}
{{- end -}}

{{/* The variables that locate a node's data. The first three nodes are always the initial members. */}}
{{- define "raft-kv.dataEnv" -}}
- name: RAFT_KV_CLUSTER
  value: {{ include "raft-kv.addresses" (list . 3) }}
- name: RAFT_KV_DATA_DIR
  value: /var/lib/raft-kv/data
{{- end -}}

{{/* The volume of raft-cli, with the certificate of root. */}}
{{- define "raft-kv.rootVolume" -}}
- name: root
  secret:
    secretName: {{ .Values.tls.rootSecret | default (print (include "raft-kv.name" .) "-user-root") }}
    defaultMode: 0440
{{- end -}}

{{- define "raft-kv.claim" -}}
accessModes: [ReadWriteOnce]
resources:
  requests:
    storage: {{ .Values.storage.size }}
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end -}}

{{/*
Lets a Job act only in the installation or upgrade that has asked for it. A rollback recreates the
Jobs of its revision, which must not create or restore a cluster again. Such a Job therefore takes
its subcommand from a ConfigMap, which a rollback first overwrites with one that does nothing.
Takes a list of the root context and the subcommand. Without a cluster to look at, Helm would print
both ConfigMaps as ordinary objects.
*/}}
{{- define "raft-kv.permit" -}}
{{- $root := first . -}}
{{- $hooks := dict "pre-install,pre-upgrade" (last .) -}}
{{- if lookup "batch/v1" "Job" $root.Release.Namespace "" -}}
{{- $_ := set $hooks "pre-rollback" "--version" -}}
{{- end -}}
{{- range $hook, $subcommand := $hooks }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "raft-kv.name" $root }}-permit
  labels: {{- include "raft-kv.labels" (list $root "permit") | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $hook }}
data:
  {{ last $ }}: {{ quote $subcommand }}
{{- end }}
{{- end -}}

{{/* The variable SUBCOMMAND, from that ConfigMap. Takes the same list. */}}
{{- define "raft-kv.permitEnv" -}}
- name: SUBCOMMAND
  valueFrom:
    configMapKeyRef: {name: {{ include "raft-kv.name" (first .) }}-permit, key: {{ last . }}}
{{- end -}}
