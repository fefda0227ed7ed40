#!/bin/sh
# Stops the node and removes what install.sh of Shoal wrote. With --data it removes the node's data, too: its apps, its keys and its place in a cluster.
set -eu
root=${DESTDIR:-}

case "${1:-}" in
    "" | --data) ;;
    *)
        echo "usage: shoal-uninstall [--data]" >&2
        exit 64
        ;;
esac
if [ -z "$root" ] && [ "$(id -u)" -ne 0 ]; then
    echo "error: only root may remove a service: sudo $0 $*" >&2
    exit 1
fi

if [ -z "$root" ] && [ -d /run/systemd/system ]; then
    systemctl --quiet disable --now shoal-backup.timer shoal-backup.service || true
    systemctl --quiet disable --now shoal || true
fi
rm -f "$root/usr/local/bin/shoal" \
    "$root/etc/systemd/system/shoal.service" \
    "$root/etc/systemd/system/shoal-backup.service" \
    "$root/etc/systemd/system/shoal-backup.timer" \
    "$root/usr/local/sbin/shoal-backup" \
    "$root/etc/sysusers.d/shoal.conf" \
    "$root/etc/sysctl.d/60-shoal.conf" \
    "$root/usr/local/share/bash-completion/completions/shoal" \
    "$root/usr/local/share/zsh/site-functions/_shoal" \
    "$root/usr/local/share/fish/vendor_completions.d/shoal.fish" \
    "$root/usr/local/share/shoal/engines.tar.gz" \
    "$root/usr/local/sbin/shoal-uninstall"
rmdir "$root/usr/local/share/shoal" 2> /dev/null || true
# It stays with the data, because install.sh writes it for a new node only.
if [ "${1:-}" = --data ]; then
    rm -f "$root/etc/systemd/system/shoal.service.d/https.conf"
    rmdir "$root/etc/systemd/system/shoal.service.d" 2> /dev/null || true
fi
if [ -z "$root" ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi

if [ -d "$root/etc/shoal" ] && ! rmdir "$root/etc/shoal" 2> /dev/null; then
    echo "your settings stay in /etc/shoal; a new installation uses them"
fi

# Under the unit of release 0.1, systemd keeps the data in `private` and a link to it.
if [ "${1:-}" = --data ]; then
    rm -rf "$root/var/lib/shoal" "$root/var/lib/private/shoal"
elif [ -e "$root/var/lib/shoal" ]; then
    echo "the node's data stays in /var/lib/shoal; to remove it: sudo rm -rf /var/lib/shoal /var/lib/private/shoal"
fi
