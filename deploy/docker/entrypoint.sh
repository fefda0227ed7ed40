#!/bin/sh
# Runs shoal as the user `shoal`. Started as root, its supervisor keeps the capabilities to give the worker another user.
set -eu
if [ "$(id -u)" -ne 0 ]; then
    exec shoal "$@"
fi
kept=+setuid,+setgid,+chown,+dac_override,+fowner,+kill
exec setpriv --reuid=shoal --regid=shoal --init-groups --inh-caps=$kept --ambient-caps=$kept shoal "$@"
