# Whether the password of the user $1 is locked or open, as this is called.
case $(awk -F: -v name="$1" '$1 == name { print $2 }' /etc/shadow) in
'!'*) [ "$0" = locked ] ;;
*) [ "$0" = open ] ;;
esac
