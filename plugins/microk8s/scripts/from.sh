# Succeeds if MicroK8s is from this channel.
snap list microk8s | grep -qF " $1 "
