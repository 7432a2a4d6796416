{{/* The pod of a member. It does not depend on the number of replicas, so scaling restarts no member. */}}
{{- define "kvorum.pod" -}}
{{- $name := include "kvorum.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $members := printf "%s-members.%s.svc" $name $namespace }}
{{- $scheme := include "kvorum.scheme" . }}
{{- $serviceNames := list $name (printf "%s.%s" $name $namespace) (printf "%s.%s.svc" $name $namespace) (printf "%s.%s.svc.cluster.local" $name $namespace) }}
{{- $backup := .Values.backup }}
{{- if and $backup.to $backup.existingClaim }}{{ fail "set only one of backup.to and backup.existingClaim" }}{{ end -}}
metadata:
  labels: {{- include "kvorum.memberLabels" . | nindent 4 }}
  annotations: {{ toJson .Values.podAnnotations }}
spec:
  {{- include "kvorum.podSettings" . | nindent 2 }}
  serviceAccountName: {{ .Values.serviceAccountName | quote }}
  affinity: {{ toJson .Values.affinity }}
  terminationGracePeriodSeconds: 30
  topologySpreadConstraints:
    {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
    - maxSkew: 1
      topologyKey: {{ . }}
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- include "kvorum.memberLabels" $ | nindent 10 }}
    {{- end }}
  containers:
    - name: kvorum
      {{- include "kvorum.containerSettings" . | nindent 6 }}
      command:
        - kvorum
        - server
        - --name=$(POD)
        - --join={{ $name }}-0.{{ $members }}:2380,{{ $name }}-1.{{ $members }}:2380,{{ $name }}-2.{{ $members }}:2380
        - --initial-cluster-state=auto
        - --authority-file=/etc/kvorum/authority.pem
        - --listen-peer-urls=https://0.0.0.0:2380
        - --initial-advertise-peer-urls=https://$(POD).{{ $members }}:2380
        - --listen-client-urls={{ $scheme }}://0.0.0.0:2379
        - --advertise-client-urls={{ $scheme }}://$(POD).{{ $members }}:2379
        - --listen-metrics-urls=http://0.0.0.0:2381
        - {{ concat $serviceNames .Values.tls.extraNames | join "," | printf "--host-whitelist=%s" | quote }}
        - --auto-compaction-mode={{ .Values.compaction.mode }}
        - --auto-compaction-retention={{ include "kvorum.text" .Values.compaction.retention | default "72h" }}
        - --quota-backend-bytes={{ include "kvorum.text" .Values.quota }}
        {{- if .Values.auth.enabled }}
        - --initial-root-password-file=/etc/kvorum/root-password
        {{- end }}
        {{- range .Values.extraArgs }}
        - {{ quote . }}
        {{- end }}
      env: # commands in the pod read these too
        - name: POD
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - {name: KVORUM_DATA_DIR, value: /var/lib/kvorum}
        - {name: KVORUM_ENDPOINTS, value: "{{ $scheme }}://localhost:2379"}
        {{- if .Values.tls.clients }}
        - {name: KVORUM_CACERT, value: /var/lib/kvorum/tls/ca.crt}
        {{- end }}
        {{- if or $backup.to $backup.existingClaim }}
        - {name: KVORUM_BACKUP_TO, value: {{ $backup.to | default "/var/backups/kvorum" | quote }}}
        - {name: KVORUM_BACKUP_INTERVAL, value: {{ quote $backup.interval }}}
        - {name: KVORUM_BACKUP_KEEP, value: {{ include "kvorum.text" $backup.keep | quote }}}
        - {name: KVORUM_BACKUP_PIECES, value: {{ quote $backup.incremental }}}
        - {name: KVORUM_BACKUP_RECIPIENTS, value: {{ join "," $backup.recipients | quote }}}
        {{- end }}
      {{- with $backup.existingSecret }}
      envFrom:
        - secretRef: {name: {{ quote . }}}
      {{- end }}
      ports:
        - {name: client, containerPort: 2379}
        - {name: member, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
      startupProbe: # a member is alive once it belongs to the cluster
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 900
      readinessProbe: # and ready once it has a vote and serves linearizable reads
        httpGet: {path: /readyz, port: metrics}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 3
      livenessProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 10
        timeoutSeconds: 15
        failureThreshold: 8
      lifecycle:
        preStop: # until the services send no new connections
          sleep: {seconds: 5}
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/kvorum}
        - {name: secrets, mountPath: /etc/kvorum, readOnly: true}
        - {name: temporary, mountPath: /tmp}
        {{- if $backup.existingClaim }}
        - {name: backups, mountPath: /var/backups/kvorum}
        {{- end }}
  volumes:
    - {name: temporary, emptyDir: {}}
    - {{- include "kvorum.secrets" . | nindent 6 }}
    {{- with $backup.existingClaim }}
    - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
    {{- end }}
{{- end }}

{{/* Changes whenever an upgrade restarts the members. */}}
{{- define "kvorum.podChecksum" -}}
{{ include "kvorum.pod" . | fromYaml | toJson | sha256sum }}
{{- end }}
