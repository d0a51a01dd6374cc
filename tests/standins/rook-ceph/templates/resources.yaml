# The fields of Rook's kinds that the recovery and the operator set, as in deploy/examples/crds.yaml of Rook 1.18.8, with `security` of 1.19.10. The API server
# refuses to apply any other one.
{{- $text := dict "type" "string" }}
{{- $any := dict "type" "object" "x-kubernetes-preserve-unknown-fields" true }}
{{- $bool := dict "type" "boolean" }}
{{- $count := dict "type" "integer" "minimum" 0 }}
{{- $tolerations := dict "type" "array" "items" $any }}
{{- $device := dict "type" "object" "properties" (dict "name" $text) }}
{{- $devices := dict "type" "array" "items" $device }}
{{- $node := dict "type" "object" "properties" (dict "name" $text "devices" $devices "resources" $any) }}
{{- $storage := dict "useAllNodes" $bool "useAllDevices" $bool "nodes" (dict "type" "array" "items" $node) }}
{{- $csi := dict "type" "object" "properties" (dict "keyType" $text) }}
{{- $cluster := dict
  "security" (dict "type" "object" "properties" (dict "cephx" (dict "type" "object" "properties" (dict "csi" $csi))))
  "cephVersion" (dict "type" "object" "properties" (dict "image" $text))
  "external" $any
  "dataDirHostPath" (dict "type" "string" "pattern" "^/(\\S+)")
  "cephConfig" (dict "type" "object" "additionalProperties" (dict "type" "object" "additionalProperties" $text))
  "mon" (dict "type" "object" "properties" (dict "count" $count "allowMultiplePerNode" $bool))
  "mgr" (dict "type" "object" "properties" (dict "count" $count))
  "dashboard" (dict "type" "object" "properties" (dict "enabled" $bool "ssl" $bool))
  "placement" (dict "type" "object" "additionalProperties" (dict "type" "object" "properties" (dict "tolerations" $tolerations)))
  "priorityClassNames" (dict "type" "object" "additionalProperties" $text)
  "storage" (dict "type" "object" "properties" $storage) }}
{{- $replicated := dict "size" $count "requireSafeReplicaSize" $bool }}
{{- $pool := dict "failureDomain" $text "replicated" (dict "type" "object" "required" (list "size") "properties" $replicated) }}
{{- range $kind, $spec := dict "CephCluster" $cluster "CephBlockPool" $pool }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {{ lower $kind }}s.ceph.rook.io
spec:
  group: ceph.rook.io
  names: {kind: {{ $kind }}, plural: {{ lower $kind }}s, singular: {{ lower $kind }}, listKind: {{ $kind }}List}
  scope: Namespaced
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          required: [metadata, spec]
          properties:
            spec: {type: object, properties: {{ toJson $spec }}}
            status: {{ toJson $any }}
{{- end }}
