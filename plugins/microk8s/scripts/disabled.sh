# Succeeds if an add-on is off. While MicroK8s isn't ready, it calls every add-on "disabled", and fails.
state=$(/snap/bin/microk8s status --addon "$1") && [ "$state" = disabled ]
