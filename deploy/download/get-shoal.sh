#!/bin/sh
# Downloads a release of Shoal, verifies its checksum, and installs or upgrades it. Nothing is changed until the download is verified.
set -eu

usage() {
    cat << 'END'
usage: get-shoal.sh --from URL [--prefix DIRECTORY | --service [--no-start]]
  --from       the location of a release: its archives and SHA256SUMS (default: $SHOAL_RELEASE_URL)
  --prefix     install the program as DIRECTORY/bin/shoal (default: ~/.local, or /usr/local for root)
  --service    install a node as a systemd service, and start it; needs root
  --no-start   do not start the node: for a machine that will form or join a cluster
END
}

fail() {
    printf 'error: %s\n  = help: %s\n' "$1" "$2" >&2
    exit 1
}

fail_usage() {
    usage >&2
    exit 64
}

parse_arguments() {
    from=${SHOAL_RELEASE_URL:-} prefix='' service='' no_start=''
    while [ $# -gt 0 ]; do
        case $1 in
            --from | --prefix)
                [ $# -ge 2 ] || fail_usage
                if [ "$1" = --from ]; then from=$2; else prefix=$2; fi
                shift
                ;;
            --service) service=yes ;;
            --no-start) no_start=yes ;;
            -h | --help)
                usage
                exit 0
                ;;
            *) fail_usage ;;
        esac
        shift
    done
    [ -n "$from" ] || fail_usage
    if [ -n "$service" ]; then [ -z "$prefix" ] || fail_usage; else [ -z "$no_start" ] || fail_usage; fi
    from=${from%/}
}

# The checksums come from the same place as the archive, so the connection itself must be authentic.
allowed_protocols() {
    if printf '%s\n' "$from" | grep -Eq '^http://(127\.0\.0\.1|localhost)(:[0-9]+)?(/|$)'; then
        echo '=http'
        return
    fi
    case $from in
        https://*) echo '=https' ;;
        file:///*) echo '=file' ;;
        *) fail "$from is not an HTTPS URL" "use https://, or file:/// for a release on this machine" ;;
    esac
}

platform() {
    case $(uname -m) in
        x86_64 | amd64) architecture=x86_64 ;;
        aarch64 | arm64) architecture=aarch64 ;;
        *) architecture=$(uname -m) ;;
    esac
    echo "$architecture-$(uname -s | tr '[:upper:]' '[:lower:]' | sed 's/^darwin$/macos/')"
}

download() {
    curl --fail --silent --show-error --location --proto "$protocols" --proto-redir '=https' --retry 2 \
        --connect-timeout 20 --speed-limit 1 --speed-time 60 --output "$work/$1" "$from/$1" ||
        fail "cannot download $from/$1" "check the URL and the connection, then run this command again; nothing was changed"
}

checksum() {
    if command -v sha256sum > /dev/null; then sha256sum < "$1"; else shasum -a 256 < "$1"; fi | cut -d ' ' -f 1
}

# Sets `release` to the verified and unpacked archive for this machine.
fetch_release() {
    download SHA256SUMS
    entry=$(tr -d '\r' < "$work/SHA256SUMS" | grep -E "^[0-9a-f]{64} [ *]shoal-[0-9][0-9A-Za-z.+-]*-$(platform)\.tar\.gz\$") ||
        fail "the release at $from has no archive for $(platform)" "build Shoal from source with \`cargo install\`"
    [ "$(echo "$entry" | wc -l)" -eq 1 ] || fail "$from has several archives for $(platform)" "give the URL of a single release"
    archive=${entry##*[ *]}
    download "$archive"
    [ "$(checksum "$work/$archive")" = "${entry%% *}" ] ||
        fail "$archive does not match its checksum" "run this command again, or use another copy of the release; nothing was changed"
    tar -xzf "$work/$archive" -C "$work"
    release=$work/${archive%.tar.gz}
}

# Copies both files next to their destinations first, so that a full disk or an interruption leaves the old version intact.
install_program() {
    if [ -z "$prefix" ]; then
        if [ "$(id -u)" -eq 0 ]; then prefix=/usr/local; else prefix=$HOME/.local; fi
    fi
    # Root installs for all users.
    [ "$(id -u)" -ne 0 ] || umask 022
    program=$prefix/bin/shoal engines=$prefix/share/shoal/engines.tar.gz
    trap 'rm -rf "$work" "$program.$$" "$engines.$$"' EXIT
    {
        mkdir -p "$prefix/bin" "$prefix/share/shoal" && { [ "$(id -u)" -ne 0 ] || chmod a+rx "$prefix/share/shoal"; } &&
            install -m 755 "$release/shoal" "$program.$$" && install -m 644 "$release/engines.tar.gz" "$engines.$$"
    } || fail "cannot write to $prefix" "free some space, or choose another directory with --prefix"
    version=$("$program.$$" --version) ||
        fail "the program does not run on this machine" "it needs a recent glibc; otherwise build it from source with \`cargo install\`"
    mv -f "$engines.$$" "$engines"
    mv -f "$program.$$" "$program"
    echo "installed $version as $program"
    found=$(command -v shoal || true)
    [ "$found" = "$program" ] || echo "next: export PATH=\"$prefix/bin:\$PATH\"${found:+     (now \`shoal\` is $found)}"
}

main() {
    parse_arguments "$@"
    protocols=$(allowed_protocols)
    command -v curl > /dev/null || fail "curl is not installed" "install it, for example with \`sudo apt-get install curl\`"
    [ -z "$service" ] || [ "$(uname -s)" = Linux ] || fail "a node runs only on Linux" "omit --service to install the client"
    [ -z "$service" ] || [ -n "${DESTDIR:-}" ] || [ "$(id -u)" -eq 0 ] || fail "only root may install a service" "run this command with sudo"
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT TERM
    fetch_release
    if [ -n "$service" ]; then sh "$release/install.sh" ${no_start:+--no-start}; else install_program; fi
}

# The braces make a script that was cut off during its own download a syntax error.
{ main "$@"; }
