# The objects that the home's Pulumi program creates. An app that starts without its data writes /data/factory.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: Namespace, metadata: {name: homeslice}}
  - {apiVersion: v1, kind: Secret, metadata: {name: db, namespace: homeslice}, stringData: {POSTGRES_PASSWORD: "@RANDOM@"}}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: chime, namespace: homeslice}
    spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  - apiVersion: apps/v1
    kind: Deployment
    metadata: {name: chime, namespace: homeslice}
    spec:
      selector: {matchLabels: {app: chime}}
      template:
        metadata: {labels: {app: chime}}
        spec:
          containers:
            - &app
              name: app
              image: 127.0.0.1:32000/app:1
              command: [sh, -c, "[ -e /data/mine ] || touch /data/factory; trap exit TERM; sleep 99999 & wait"]
              envFrom: [{secretRef: {name: by-hand, optional: true}}]
              volumeMounts: [{name: data, mountPath: /data}]
          volumes: [{name: data, persistentVolumeClaim: {claimName: chime}}]
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: bridge, namespace: homeslice}
    spec:
      replicas: 2
      podManagementPolicy: Parallel
      selector: {matchLabels: {app: bridge}}
      template: {metadata: {labels: {app: bridge}}, spec: {containers: [*app]}}
      volumeClaimTemplates: [{metadata: {name: data}, spec: *claim}]
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: db, namespace: homeslice}
    spec:
      selector: {matchLabels: {app: db}}
      template:
        metadata: {labels: {app: db}}
        spec:
          containers:
            - name: db
              image: 127.0.0.1:32000/postgres:18
              env: [{name: POSTGRES_USER, value: ann}, {name: POSTGRES_DB, value: home}]
              envFrom: [{secretRef: {name: db}}]
              readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 1, timeoutSeconds: 10}
              volumeMounts: [{name: data, mountPath: /var/lib/postgresql}]
      volumeClaimTemplates: [{metadata: {name: data}, spec: *claim}]
  # The house's DNS server, without which the node can't find the repository. It declares no port.
  - {apiVersion: v1, kind: Namespace, metadata: {name: dns}}
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: dns, namespace: dns}
    spec:
      selector: {matchLabels: {app: dns}}
      template:
        metadata: {labels: {app: dns}}
        spec:
          hostNetwork: true
          terminationGracePeriodSeconds: 1
          containers:
            - name: dns
              image: docker.io/library/busybox:1.35
              command:
                - /bin/sh
                - -c
                - |
                  ln -s usr/lib usr/lib64 /
                  exec /usr/sbin/dnsmasq -d --no-resolv --local=/home/ --hostsdir=/data -z -a 127.0.0.1 -u root -g root
              volumeMounts: [{name: data, mountPath: /data}, {name: usr, mountPath: /usr, readOnly: true}]
          volumes: [{name: usr, hostPath: {path: /usr}}]
      volumeClaimTemplates: [{metadata: {name: data}, spec: *claim}]
