class: microk8s-hostpath
replicas: 1
# Stands for the chart's version, which charts put into a label of each object.
release: "1"
# More fields of the claim's spec.
claim: {}
