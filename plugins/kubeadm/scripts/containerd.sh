# Succeeds if containerd leaves cgroups to systemd. Its settings aren't printed, since they may have passwords.
containerd config dump | grep -q 'SystemdCgroup = true'
