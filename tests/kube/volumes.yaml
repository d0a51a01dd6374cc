# The old volume, as microk8s' hostpath provisioner makes it. Its reclaim policy is Delete, as there: since the lab's provisioner
# doesn't know it, a plugin that deletes the claim before it has set Retain leaves the volume in phase Failed.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: ${NAMESPACE}-old
  labels: {test: "${NAMESPACE}"}
  annotations: {hostPathProvisionerIdentity: "${NODE}", pv.kubernetes.io/provisioned-by: microk8s.io/hostpath}
spec:
  capacity: {storage: 256Mi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Delete
  storageClassName: microk8s-hostpath
  claimRef: {namespace: "${NAMESPACE}", name: chime}
  hostPath: {path: "${ROOT}/old", type: DirectoryOrCreate}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: ["${NODE}"]}]
---
# New volumes, as OpenEBS' provisioner makes them. A local volume needs its directory to exist.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: ${NAMESPACE}-new1
  labels: {test: "${NAMESPACE}", openebs.io/cas-type: local-hostpath}
  annotations: {pv.kubernetes.io/provisioned-by: openebs.io/local}
spec:
  capacity: {storage: 256Mi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Delete
  storageClassName: openebs-hostpath
  claimRef: {namespace: "${NAMESPACE}", name: chime-mig}
  local: {path: "${ROOT}/new1"}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: ["${NODE}"]}]
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: ${NAMESPACE}-new2
  labels: {test: "${NAMESPACE}", openebs.io/cas-type: local-hostpath}
  annotations: {pv.kubernetes.io/provisioned-by: openebs.io/local}
spec:
  capacity: {storage: 256Mi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Delete
  storageClassName: openebs-hostpath
  claimRef: {namespace: "${NAMESPACE}", name: seeded}
  local: {path: "${ROOT}/new2"}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: ["${NODE}"]}]
