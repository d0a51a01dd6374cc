apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: chime
  labels: {app: chime, helm.sh/chart: "chime-{{ .Values.release }}"}
spec:
  storageClassName: {{ .Values.class }}
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 256Mi}}
  {{- with .Values.claim }}{{ toYaml . | nindent 2 }}{{ end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: chime
  labels: {app: chime, helm.sh/chart: "chime-{{ .Values.release }}"}
spec:
  replicas: {{ .Values.replicas }}
  strategy: {type: Recreate}
  selector: {matchLabels: {app: chime}}
  template:
    metadata: {labels: {app: chime}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: web
          image: docker.io/library/busybox:1.35
          command: [httpd, -f, -p, "8080", -h, /srv]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
          resources: {limits: {memory: 64Mi}}
          volumeMounts: [{name: data, mountPath: /srv}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: chime}}]
