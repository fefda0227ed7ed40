#!/bin/sh
# Installs Shoal as a service of systemd and starts it; run again, it replaces the program. `shoal-uninstall` removes what it wrote.
# With DESTDIR set it writes the files below that directory and starts nothing.
set -eu
root=${DESTDIR:-}

usage() {
    echo "usage: install.sh [--no-start]"
    echo "  installs the program and its service, and starts the node; a new node creates a single-node cluster"
    echo "  --no-start   only install: for a machine that will form or join a cluster (docs/operate/install.md)"
}

start=yes
for argument in "$@"; do
    case $argument in
        --no-start) start= ;;
        -h | --help)
            usage
            exit 0
            ;;
        *)
            usage >&2
            exit 64
            ;;
    esac
done

if [ -z "$root" ] && [ "$(id -u)" -ne 0 ]; then
    echo "error: only root may install a service: sudo $0 $*" >&2
    echo "  = help: to try Shoal without root, run: $(dirname "$0")/shoal dev" >&2
    exit 1
fi
cd "$(dirname "$0")"
umask 022
# The program is tried at its destination, because the archive may be on a file system that is mounted with `noexec`.
staged=$root/usr/local/bin/.shoal.$$
trap 'rm -f "$staged"' EXIT
trap 'exit 1' HUP INT TERM
install -D -m 755 shoal "$staged"
if ! "$staged" --version > /dev/null; then
    needed=$(grep -ao 'GLIBC_2\.[0-9]*' shoal | cut -d. -f2 | sort -n | tail -n 1)
    present=$(getconf GNU_LIBC_VERSION 2> /dev/null || echo "no glibc")
    echo "error: this program does not run here: it needs glibc 2.${needed:-0} or later and the CPU architecture in the name of its archive" >&2
    echo "  = note: this machine has $present on $(uname -m)" >&2
    echo "  = help: build the package on this system or an older one, or use the container image" >&2
    exit 1
fi

# Only a new node gets an HTTPS port: on one that has served before, it would start the redirects of routes with `tls`.
first=yes
for earlier in usr/local/bin/shoal etc/systemd/system/shoal.service var/lib/shoal var/lib/private/shoal; do
    if [ -e "$root/$earlier" ]; then
        first=
    fi
done
https=$root/etc/systemd/system/shoal.service.d/https.conf
if [ -n "$first" ] && [ ! -e "$https" ]; then
    install -D -m 644 https.conf "$https"
fi

mv -f "$staged" "$root/usr/local/bin/shoal"
install -D -m 644 engines.tar.gz "$root/usr/local/share/shoal/engines.tar.gz"
chmod a+rx "$root/usr/local/share/shoal"
install -D -m 755 uninstall.sh "$root/usr/local/sbin/shoal-uninstall"
install -D -m 644 shoal.service "$root/etc/systemd/system/shoal.service"
install -D -m 755 shoal-backup "$root/usr/local/sbin/shoal-backup"
install -m 644 shoal-backup.service shoal-backup.timer "$root/etc/systemd/system/"
install -D -m 644 shoal.sysusers "$root/etc/sysusers.d/shoal.conf"
install -D -m 644 60-shoal.conf "$root/etc/sysctl.d/60-shoal.conf"
install -D -m 644 completions/shoal.bash "$root/usr/local/share/bash-completion/completions/shoal"
install -D -m 644 completions/shoal.zsh "$root/usr/local/share/zsh/site-functions/_shoal"
install -D -m 644 completions/shoal.fish "$root/usr/local/share/fish/vendor_completions.d/shoal.fish"
[ -d "$root/etc/shoal" ] || install -d -m 755 "$root/etc/shoal"

if [ -n "$root" ]; then
    exit 0
fi

if [ ! -d /run/systemd/system ]; then
    echo "installed /usr/local/bin/shoal; this machine does not run systemd, so start the node yourself:"
    echo "  shoal server --data-dir /var/lib/shoal --http 0.0.0.0:80${first:+ --https 0.0.0.0:443}"
    exit 0
fi
systemd-sysusers /etc/sysusers.d/shoal.conf
sysctl --quiet --load=/etc/sysctl.d/60-shoal.conf || echo "warning: the kernel refused a setting of /etc/sysctl.d/60-shoal.conf" >&2
systemctl daemon-reload
if [ -z "$start" ]; then
    # Not enabled either: the next boot would found a cluster.
    if systemctl --quiet is-active shoal; then
        echo "installed; the running node keeps the old version until: sudo systemctl restart shoal"
    else
        echo "installed; the node is not started"
        echo "next: name its cluster in /etc/shoal/shoal.env, then: sudo systemctl enable --now shoal     ($PWD/docs/operate/install.md)"
    fi
    exit 0
fi
systemctl --quiet enable shoal
if ! systemctl restart shoal; then
    echo "error: the node does not start; see why: journalctl -u shoal" >&2
    exit 1
fi
echo "the node is ready: it answers requests on port 80${first:+, and on port 443 for routes with \`tls\`}"
echo "next: sudo shoal apply -f app.yaml     (sudo shoal-uninstall removes it)"
