{{- define "trellis.name" -}}
{{- .Values.nameOverride | default "trellis" -}}
{{- end -}}

{{/* A StatefulSet appends 11 characters to its name in a label, which is limited to 63. */}}
{{- define "trellis.fullname" -}}
{{- $name := include "trellis.name" . -}}
{{- $default := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) -}}
{{- .Values.fullnameOverride | default $default | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "trellis.selectorLabels" -}}
app.kubernetes.io/name: {{ include "trellis.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "trellis.labels" -}}
{{ include "trellis.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with include "trellis.commonLabels" . }}
{{ . }}
{{- end }}
{{- end -}}

{{/* The labels of commonLabels that the chart does not set itself. */}}
{{- define "trellis.commonLabels" -}}
{{- with omit .Values.commonLabels "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/version" "app.kubernetes.io/managed-by" "helm.sh/chart" -}}
{{- toYaml . -}}
{{- end -}}
{{- end -}}

{{- define "trellis.image" -}}
{{- with .Values.image -}}
{{- if .digest -}}
{{- printf "%s%s@%s" .repository (empty .tag | ternary "" (printf ":%s" .tag)) .digest -}}
{{- else -}}
{{- printf "%s:%s" .repository (.tag | default $.Chart.AppVersion) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
"true" if a listener is on. The arguments are the root context and the listener's variable. YAML reads an
unquoted `off` as false.
*/}}
{{- define "trellis.listens" -}}
{{- $values := (first .).Values -}}
{{- $name := last . -}}
{{- $value := get $values.env $name -}}
{{- range $values.extraEnv }}{{ if eq .name $name }}{{ $value = .value }}{{ end }}{{ end -}}
{{- /* The metrics have no authentication, so they are off unless something requests them. */ -}}
{{- if and (eq $name "TRELLIS_METRICS_LISTEN") (eq (toString $value) "") }}{{ $value = $values.serviceMonitor.enabled }}{{ end -}}
{{- if not (has (toString $value | lower) (list "off" "false")) }}true{{ end -}}
{{- end -}}

{{/* The number of pods that can be evicted at once. Every partition must keep a majority of its replicas. */}}
{{- define "trellis.maxUnavailable" -}}
{{- min (int .Values.podDisruptionBudget.maxUnavailable) (div (sub (int .Values.cluster.replicationFactor) 1) 2) -}}
{{- end -}}

{{- define "trellis.secretName" -}}
{{- .Values.existingSecret | default (include "trellis.fullname" .) -}}
{{- end -}}

{{/* The DNS name of a pod is its name followed by this domain. */}}
{{- define "trellis.peerDomain" -}}
{{- printf "%s-peers.%s.svc.%s" (include "trellis.fullname" .) .Release.Namespace .Values.clusterDomain -}}
{{- end -}}

{{/* The settings that both containers share. */}}
{{- define "trellis.container" -}}
image: {{ include "trellis.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
resources: {{- toYaml .Values.resources | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
volumeMounts:
  - { name: data, mountPath: /var/lib/trellis }
  - { name: config, mountPath: /run/trellis }
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- define "trellis.identityEnv" -}}
- name: POD_NAME
  valueFrom:
    fieldRef: { fieldPath: metadata.name }
- name: TRELLIS_CLUSTER_SECRET
  valueFrom:
    secretKeyRef: { name: {{ include "trellis.secretName" . | quote }}, key: TRELLIS_CLUSTER_SECRET }
{{- end -}}

{{/* The node's configuration, as variables. */}}
{{- define "trellis.configEnv" -}}
{{- $host := .Values.listenAddress -}}
{{- $env := dict
  "TRELLIS_CONFIG" "/run/trellis/trellis.toml"
  "TRELLIS_DATA_DIR" "/var/lib/trellis/data"
  "TRELLIS_S3_LISTEN" (printf "%s:3900" $host)
  "TRELLIS_LINKS_LISTEN" (printf "%s:3901" $host)
  "TRELLIS_METRICS_LISTEN" (printf "%s:3903" $host)
  "TRELLIS_ADMIN_LISTEN" (printf "%s:3904" $host)
  "TRELLIS_LINKS_ADVERTISE" (printf "$(POD_NAME).%s:3901" (include "trellis.peerDomain" .))
  "TRELLIS_S3_SHUTDOWN_DELAY_MS" "5000"
  "TRELLIS_S3_SHUTDOWN_GRACE_MS" "30000"
-}}
{{- with .Values.publicBuckets }}{{ $_ := set $env "TRELLIS_PUBLIC_BUCKETS" (join "," .) }}{{ end -}}
{{- with .Values.corsOrigins }}{{ $_ := set $env "TRELLIS_CORS_ORIGINS" (join "," .) }}{{ end -}}
{{- with .Values.buckets }}{{ $_ := set $env "TRELLIS_BUCKETS" (join "," .) }}{{ end -}}
{{- if .Values.k2v.enabled }}{{ $_ := set $env "TRELLIS_K2V_LISTEN" (printf "%s:3905" $host) }}{{ end -}}
{{- if .Values.website.enabled -}}
  {{- $_ := set $env "TRELLIS_WEBSITE_LISTEN" (printf "%s:3902" $host) -}}
  {{- with .Values.website.domain }}{{ $_ := set $env "TRELLIS_WEBSITE_DOMAIN" . }}{{ end -}}
{{- end -}}
{{- with .Values.ingress -}}
  {{- if and .enabled .hosts.s3 -}}
    {{- $_ := set $env "TRELLIS_S3_PUBLIC_URL" (printf "%s://%s" (empty .tlsSecret | ternary "http" "https") .hosts.s3) -}}
    {{- if .virtualHostedStyle }}{{ $_ := set $env "TRELLIS_S3_DOMAIN" .hosts.s3 }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- range $name, $value := .Values.env -}}
  {{- /* toString would write a large number with an exponent, and Kubernetes would expand $(NAME) in a string. */ -}}
  {{- $_ := set $env $name (kindIs "string" $value | ternary (toString $value) (toJson $value) | replace "$" "$$") -}}
{{- end -}}
{{- range list "TRELLIS_ADMIN_LISTEN" "TRELLIS_METRICS_LISTEN" -}}
  {{- if not (include "trellis.listens" (list $ .)) }}{{ $_ := set $env . "off" }}{{ end -}}
{{- end -}}
{{- range $name, $value := $env }}
- { name: {{ quote $name }}, value: {{ quote $value }} }
{{- end -}}
{{- end -}}
