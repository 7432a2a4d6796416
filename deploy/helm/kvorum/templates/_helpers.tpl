{{/* The name of the objects. Suffixes and the hash in a pod's labels must fit into 63 characters. */}}
{{- define "kvorum.name" -}}
{{ contains "kvorum" .Release.Name | ternary .Release.Name (printf "%s-kvorum" .Release.Name) | trunc 48 | trimSuffix "-" }}
{{- end }}

{{- define "kvorum.labels" -}}
app.kubernetes.io/name: kvorum
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "kvorum.memberLabels" -}}
{{ include "kvorum.labels" . }}
app.kubernetes.io/component: member
{{- end }}

{{- define "kvorum.image" -}}
{{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
{{- end }}

{{- define "kvorum.scheme" -}}
{{ .Values.tls.clients | ternary "https" "http" }}
{{- end }}

{{/* A string as it is, and a number without an exponent. */}}
{{- define "kvorum.text" -}}
{{ kindIs "string" . | ternary . (int64 .) }}
{{- end }}

{{/* The number of bytes in a quantity. Kubernetes stores 1024Mi as 1Gi, so their texts cannot be compared. */}}
{{- define "kvorum.bytes" -}}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 }}
{{- $unit := regexFind "[A-Za-z]*$" . }}
{{- mulf (trimSuffix $unit . | float64) (get $units $unit) | ceil | int64 }}
{{- end }}

{{- define "kvorum.podSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false # its variables, such as KVORUM_PORT, look like settings
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "kvorum.containerSettings" -}}
image: {{ include "kvorum.image" . }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "kvorum.secrets" -}}
name: secrets
projected:
  defaultMode: 0440
  sources:
    - secret:
        name: {{ required "set tls.existingSecret to a secret with the authority.pem of \"kvorum cert authority\"" .Values.tls.existingSecret | quote }}
        items: [{key: authority.pem, path: authority.pem}]
    {{- if .Values.auth.enabled }}
    - secret:
        name: {{ required "set auth.existingSecret to a secret with the password of root, or auth.enabled to false" .Values.auth.existingSecret | quote }}
        items: [{key: {{ .Values.auth.passwordKey | quote }}, path: root-password}]
    {{- end }}
{{- end }}
