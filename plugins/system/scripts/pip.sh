# pip with the Python of the environment $1, or the system's: `there`, `gone`, `install`, `remove`. $2 is a file with requirements.
e=$1 r=$2; shift 2
p=${e:+$e/bin/}python3
case $0 in
gone)
[ -z "$e" ] || [ -x "$p" ] || exit 0
"$p" -m pip --version >/dev/null || exit 2
for n; do ! "$p" -m pip --disable-pip-version-check show --quiet "$n" >/dev/null 2>&1 || exit 1; done
;;
there)
[ -z "$e" ] || [ -x "$p" ] || exit 1
exec "$p" - "$r" "$@" <<'END'
import os, re, sys
from importlib.metadata import PackageNotFoundError, version
try:
    from pip._vendor.packaging.requirements import Requirement
except ImportError:
    from packaging.requirements import Requirement
def read(path):
    with open(path, "rb") as file:
        data = file.read()
    for line in data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig").splitlines():
        line = line.split(" #")[0].strip()
        other = re.match(r"(?:-r|--requirement)[ =]*(.+)", line)
        yield from read(os.path.join(os.path.dirname(path), other[1])) if other else [line]
lines = [*sys.argv[2:], *(read(sys.argv[1]) if sys.argv[1] else [])]
for line in lines:
    if not line or line.startswith(("#", "-")):
        continue
    wanted = Requirement(line.split(" --")[0].rstrip("\\ "))
    if wanted.marker and not wanted.marker.evaluate():
        continue
    try:
        if not wanted.specifier.contains(version(wanted.name), prereleases=True):
            sys.exit(1)
    except PackageNotFoundError:
        sys.exit(1)
END
;;
install)
# An environment without pip is one that was left half made, for want of the package python3-venv.
[ -z "$e" ] || "$p" -m pip --version >/dev/null 2>&1 || python3 -m venv "$e" || exit
exec "$p" -m pip --disable-pip-version-check --no-input install --quiet ${r:+--requirement "$r"} "$@"
;;
remove) exec "$p" -m pip --disable-pip-version-check uninstall --quiet --yes "$@" ;;
esac
