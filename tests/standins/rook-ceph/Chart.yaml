# Stands in for Rook's chart: the same names, labels and values as far as runbooks/rook-ceph.toml goes. `tests/e2e_kube/rook.rs` plays the operator.
apiVersion: v2
name: rook-ceph
version: v1.19.10
