# Prints restic's version, and then what the host has of the programs and certificates that backups need.
restic version 2> /dev/null | grep -m 1 . || echo none
for program in ssh ip pivot_root curl bzip2; do
  if command -v $program > /dev/null; then echo $program; fi
done
if [ -s /etc/ssl/certs/ca-certificates.crt ] || [ -s /etc/pki/tls/certs/ca-bundle.crt ]; then echo certificates; fi
