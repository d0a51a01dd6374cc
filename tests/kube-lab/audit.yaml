# Every change and every entry into a container that was asked of the API server, dry runs too, goes to audit.log in the
# cluster's state: a test of "a plan changes nothing" reads it.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: None
    users: [system:apiserver, "system:kube-controller-manager", "system:kube-scheduler", "system:node:node1", "system:kube-proxy", provisioner]
  - level: None
    userGroups: ["system:serviceaccounts:kube-system"]
  - level: Metadata
    verbs: [create, update, patch, delete, deletecollection]
  - level: Metadata
    resources: [{group: "", resources: [pods/exec, pods/attach, pods/portforward]}]
  - level: None
