{{- $name := include "trellis.fullname" . }}
{{- $selector := include "trellis.selectorLabels" . | fromYaml }}
{{- $zoneField := get (dict
  "pod" "metadata.name"
  "node" "spec.nodeName"
  "topology" "metadata.labels['topology.kubernetes.io/zone']"
) .Values.zoneSource }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "trellis.labels" . | nindent 4 }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-peers
  # No new pod is ready without a quorum, so the pods cannot start one after another.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (dict) $selector .Values.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: trellis
        checksum/extra-config: {{ sha256sum .Values.extraConfig | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      # A Service named "trellis" would add variables that start with TRELLIS_.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- $sameNode := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
      {{- $affinity := dict }}
      {{- if eq .Values.podAntiAffinity "required" }}
      {{- $_ := set $affinity "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $sameNode)) }}
      {{- else if eq .Values.podAntiAffinity "preferred" }}
      {{- $term := dict "weight" 100 "podAffinityTerm" $sameNode }}
      {{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $term)) }}
      {{- end }}
      {{- with merge (deepCopy .Values.affinity) $affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml .Values.topologySpreadConstraints | nindent 8 }}
      {{- else if ne .Values.zoneSource "pod" }}
      topologySpreadConstraints:
        - topologyKey: {{ eq .Values.zoneSource "node" | ternary "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- toYaml $selector | nindent 14 }}
      {{- end }}
      initContainers:
        - name: discover
          {{- include "trellis.container" . | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              : "${ZONE:?the pod has no zone label, which requires Kubernetes 1.35; choose another zoneSource}"
              printf '%s\n' "$EXTRA_CONFIG" >/run/trellis/trellis.toml
              exec trellis discover --data /var/lib/trellis/data --links '{{ .Values.listenAddress }}:3901' \
                --peers "$PEERS" --address "$POD_NAME.{{ include "trellis.peerDomain" . }}" \
                --zone "$ZONE" --capacity "$CAPACITY" --replication-factor "$REPLICATION_FACTOR" \
                --zone-redundancy "$ZONE_REDUNDANCY" --partitions "$PARTITIONS" ${JOIN_ONLY:+--join-only} \
                >>/run/trellis/trellis.toml
          envFrom:
            - configMapRef: { name: {{ $name }} }
          env:
            {{- include "trellis.identityEnv" . | nindent 12 }}
            - name: ZONE
              valueFrom:
                fieldRef: { fieldPath: {{ quote $zoneField }} }
      containers:
        - name: trellis
          {{- include "trellis.container" . | nindent 10 }}
          command: [trellis, server]
          env:
            {{- include "trellis.identityEnv" . | nindent 12 }}
            {{- range list "TRELLIS_ACCESS_KEY_ID" "TRELLIS_SECRET_ACCESS_KEY" }}
            - name: {{ . }}
              valueFrom:
                secretKeyRef: { name: {{ include "trellis.secretName" $ | quote }}, key: {{ . }}, optional: true }
            {{- end }}
            {{- include "trellis.configEnv" . | trim | nindent 12 }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: s3, containerPort: 3900 }
            - { name: peers, containerPort: 3901 }
            {{- if include "trellis.listens" (list . "TRELLIS_METRICS_LISTEN") }}
            - { name: metrics, containerPort: 3903 }
            {{- end }}
            {{- if include "trellis.listens" (list . "TRELLIS_ADMIN_LISTEN") }}
            - { name: console, containerPort: 3904 }
            {{- end }}
            {{- if .Values.website.enabled }}
            - { name: website, containerPort: 3902 }
            {{- end }}
            {{- if .Values.k2v.enabled }}
            - { name: k2v, containerPort: 3905 }
            {{- end }}
          startupProbe: {{- toYaml .Values.startupProbe | nindent 12 }}
          livenessProbe: {{- toYaml .Values.livenessProbe | nindent 12 }}
          readinessProbe: {{- toYaml .Values.readinessProbe | nindent 12 }}
      volumes:
        - name: config
          emptyDir: {}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [{{ .Values.persistence.accessMode }}]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
