#!/bin/sh
# Installs the folder that `paxos-rsm setup` has written around this script. Needs root. Starts and stops nothing.
#
#   sh install.sh [HOST] [WHEEL]
#
# With HOST, it installs on that machine, through ssh. With WHEEL, it also installs the program in /opt/paxos-rsm.
set -eu

fail() { echo "install.sh: $1" >&2; exit 1; }

# put GROUP FOLDER FILE...: a running program must never find a file incomplete, or before it may read it.
put() {
    group=$1 folder=$2
    shift 2
    for file; do
        install -D -g "$group" -m 640 "$file" "$folder/$file.new"
        mv "$folder/$file.new" "$folder/$file"
    done
}

host='' wheel=''
for each; do
    case $each in
        *.whl)
            [ -f "$each" ] || fail "there is no wheel $each; make one with: make build"
            [ -z "$wheel" ] || fail "there are several wheels; name one of them"
            wheel=$(realpath "$each") ;;
        -*) fail "usage: sh install.sh [HOST] [WHEEL]" ;;
        *)
            [ -z "$host" ] || fail "this folder is for one machine, not for $host and $each"
            host=$each ;;
    esac
done
cd "$(dirname "$0")"

if [ -n "$host" ]; then
    set -- ./*
    [ -z "$wheel" ] || set -- "$@" -C "${wheel%/*}" "${wheel##*/}"
    tar -cf - "$@" | ssh "$host" 'folder=$(mktemp -d) && cd "$folder" && tar -xof - && sh install.sh $(find . -maxdepth 1 -name "*.whl")
        code=$?; rm -rf "$folder"; exit $code'
    exit
fi

[ "$(id -u)" = 0 ] || fail "only root can install; use sudo, or root@HOST"
umask 022

if [ -e prometheus.yml ]; then
    id prometheus >/dev/null 2>&1 || fail "there is no user prometheus; install Prometheus first"
    if [ -e prometheus.key ]; then
        put prometheus /etc/prometheus/paxos ./*.crt ./*.key
    else # With `setup --machine`, every certificate can write.
        rm -f /etc/prometheus/paxos/prometheus.crt /etc/prometheus/paxos/prometheus.key
    fi
    put prometheus /etc/prometheus/paxos alerts.yml targets.json
    echo "Installed /etc/prometheus/paxos"
    exit
fi

if [ -n "$wheel" ]; then
    [ -x /opt/paxos-rsm/bin/pip ] || python3 -m venv /opt/paxos-rsm
    /opt/paxos-rsm/bin/pip install --quiet "${wheel}[tls,auth,objects]"
fi
[ -x /opt/paxos-rsm/bin/paxos-rsm ] || fail "/opt/paxos-rsm does not have the program; also name its wheel"
ln -sf /opt/paxos-rsm/bin/paxos-rsm /usr/local/bin/

# The package of `paxos-rsm setup --package`. pip alone would skip a changed one that has the same version.
for package in package/*.whl; do
    if [ -e "$package" ] && ! cmp -s "$package" /opt/paxos-rsm/package.whl; then
        /opt/paxos-rsm/bin/pip install --quiet "$package"
        /opt/paxos-rsm/bin/pip install --quiet --force-reinstall --no-deps "$package"
        cp "$package" /opt/paxos-rsm/package.whl
    fi
done

service=$(basename ./*.service .service)
settings=/etc/default/$service
id paxos-rsm >/dev/null 2>&1 || useradd --system --user-group --home-dir /var/lib/paxos-rsm --shell /usr/sbin/nologin paxos-rsm
put paxos-rsm /etc/paxos-rsm ./*.crt ./*.key
install -m 644 "$service.service" /etc/systemd/system/
if [ -e "$settings" ]; then
    # Only the marked lines are replaced. The file keeps its mode, because it may contain a password.
    # An editor may have put a byte-order mark before the first one.
    begin='# BEGIN paxos-rsm setup' end='# END paxos-rsm setup'
    [ "$(grep -c "$begin" "$settings")" = "$(grep -c "$end" "$settings")" ] ||
        fail "$settings needs both lines '$begin' and '$end'; add the missing one, and repeat this command"
    marked="/$begin/,/$end/"
    merged=$(sed -n "${marked}p" "$service.default"; sed "${marked}d" "$settings")
    printf '%s\n' "$merged" > "$settings"
else
    install -g paxos-rsm -m 640 "$service.default" "$settings"
fi
systemctl daemon-reload
echo "Installed $service.service, $settings and /etc/paxos-rsm on $(uname -n)"
