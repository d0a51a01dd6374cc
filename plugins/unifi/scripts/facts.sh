# Prints the facts about a machine and its controller, one on each line. Sizes are in KiB.
data=/var/lib/unifi
echo "active $(systemctl is-active unifi)"
echo "enabled $(systemctl is-enabled unifi 2> /dev/null)"
echo "architecture $(dpkg --print-architecture)"
echo "kernel $(uname -r)"
echo "free $(df -Pk /var/lib | awk 'NR == 2 { print $4 }')"
# shellcheck disable=SC2016 # The variables are those of dpkg-query.
dpkg-query -W -f 'package ${Package} ${db:Status-Status} ${Version}\n' unifi 'mongod*' 2> /dev/null
if grep -qwE 'avx|atomics' /proc/cpuinfo; then echo modern-processor; fi
if [ -d $data ] && [ -n "$(ls -A $data/)" ]; then echo "data $(du -sk $data/ 2> /dev/null | cut -f 1)"; fi
if [ -L $data ] || [ -L $data/db ]; then echo link; fi
if mountpoint -q $data; then echo mount; fi
