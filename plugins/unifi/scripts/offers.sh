# Prints the Java packages that apt knows, and the version of MongoDB that it would install.
names=$(apt-cache pkgnames) || exit
printf '%s\n' "$names" | grep -xE 'openjdk-[0-9]+-jre-headless|temurin-[0-9]+-jre|bellsoft-java[0-9]+|jdk-[0-9]+'
apt-cache policy mongodb-org-server | sed -n 's/^ *Candidate: /mongodb /p'
