{{- /* A Secret that exists is kept as it is. To renew a certificate, delete its Secret and upgrade. */}}
{{- if ne (empty .Values.tls.nodeSecret) (empty .Values.tls.rootSecret) }}
{{- fail "tls.nodeSecret and tls.rootSecret belong together; set both or neither" }}
{{- end }}
{{- if not .Values.tls.nodeSecret }}
{{- $name := include "raft-kv.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $ca := (lookup "v1" "Secret" $namespace (print $name "-ca")).data }}
{{- if $ca }}
{{- $ca = buildCustomCert (get $ca "tls.crt") (get $ca "tls.key") }}
{{- else }}
{{- $ca = genCA (printf "raft-kv %s/%s" $namespace $name | trunc 64) 3650 }}
{{- end }}
{{- $secrets := dict "ca" (dict "tls.crt" (b64enc $ca.Cert) "tls.key" (b64enc $ca.Key)) }}

{{- $hosts := list "localhost" (print $name "-client") }}
{{- range $service := list (print "*." $name) (print $name "-client") }}
{{- range $suffix := list "" ".svc" (print ".svc." $.Values.clusterDomain) }}
{{- $hosts = append $hosts (print $service "." $namespace $suffix) }}
{{- end }}
{{- end }}
{{- $subjects := dict "node" (dict "name" "raft-kv node" "hosts" $hosts "ips" (list "127.0.0.1")) }}
{{- range append .Values.tls.users "root" }}
{{- $_ := set $subjects (print "user-" .) (dict "name" . "hosts" list "ips" list) }}
{{- end }}
{{- range $suffix, $subject := $subjects }}
{{- $data := (lookup "v1" "Secret" $namespace (print $name "-" $suffix)).data }}
{{- if not $data }}
{{- $issued := genSignedCert $subject.name $subject.ips $subject.hosts (int $.Values.tls.days) $ca }}
{{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $issued.Cert) "tls.key" (b64enc $issued.Key) }}
{{- end }}
{{- $_ := set $secrets $suffix $data }}
{{- end }}

{{- range $suffix, $data := $secrets }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-{{ $suffix }}
  labels: {{- include "raft-kv.labels" (list $ "certificate") | nindent 4 }}
  {{- if eq $suffix "ca" }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
type: kubernetes.io/tls
data: {{ toJson $data }}
{{- end }}
{{- end }}
