# The names and the PVC follow addons/registry of canonical/microk8s-core-addons. The program is this machine's registry.
apiVersion: v1
kind: Namespace
metadata: {name: container-registry}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: registry-claim, namespace: container-registry}
spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 20Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: registry, namespace: container-registry}
spec:
  selector: {matchLabels: {app: registry}}
  template:
    metadata: {labels: {app: registry}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      containers:
        - name: registry
          image: docker.io/library/busybox:1.35
          command:
            - /bin/sh
            - -c
            - |
              echo '{version: 0.1, storage: {filesystem: {rootdirectory: /data}}, http: {addr: "127.0.0.1:32000"}}' > /config
              ln -s usr/lib usr/lib64 /
              exec /usr/bin/docker-registry serve /config
          readinessProbe: {tcpSocket: {host: 127.0.0.1, port: 32000}, periodSeconds: 1, timeoutSeconds: 10}
          volumeMounts: [{name: data, mountPath: /data}, {name: usr, mountPath: /usr, readOnly: true}]
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: registry-claim}}
        - {name: usr, hostPath: {path: /usr}}
