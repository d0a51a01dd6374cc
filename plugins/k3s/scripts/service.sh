# Stops the server of k3s, or starts it again, with systemd or OpenRC. $0 is the verb.
PATH=$PATH:/usr/local/bin:/usr/local/sbin:/sbin
manager=openrc
! command -v systemctl > /dev/null || manager=systemd
case $0-$manager in
  # A server that keeps crashing is "activating".
  stopped-systemd) systemctl show --property=ActiveState k3s | grep -qxE 'ActiveState=(inactive|failed)' ;;
  stopped-openrc) ! rc-service k3s status > /dev/null 2>&1 ;;
  stop-systemd) systemctl stop k3s ;;
  stop-openrc) rc-service k3s stop ;;
  # A server that didn't work before won't finish starting now.
  start-systemd) timeout 120 systemctl start k3s || echo "note: k3s was started again, but isn't ready" ;;
  start-openrc) rc-service k3s start ;;
  *) exit 2 ;;
esac
