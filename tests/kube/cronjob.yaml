apiVersion: batch/v1
kind: CronJob
metadata:
  name: chime-check
  namespace: ${NAMESPACE}
spec:
  schedule: "0 4 * * *"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: check
              image: docker.io/library/busybox:1.35
              command: [ls, -l, /srv]
              volumeMounts: [{name: data, mountPath: /srv}]
          volumes: [{name: data, persistentVolumeClaim: {claimName: chime}}]
