#!/bin/sh
# The step of action.yml. It passes the client and the cluster on to the later steps of the job.
set -eu
prefix=$RUNNER_TEMP/shoal
PATH=$prefix/bin:$PATH
sh "$GITHUB_ACTION_PATH/get-shoal.sh" --from "$INPUT_FROM" --prefix "$prefix"
echo "$prefix/bin" >> "$GITHUB_PATH"
[ -n "$INPUT_SERVER" ] || exit 0

# A line break would start another variable in GITHUB_ENV.
SHOAL_SERVER=$(printf '%s' "$INPUT_SERVER" | tr -d '[:space:]')
export SHOAL_SERVER
printf 'SHOAL_SERVER=%s\n' "$SHOAL_SERVER" >> "$GITHUB_ENV"
if [ -n "$INPUT_CA_DIGEST" ]; then
    SHOAL_CA_DIGEST=$(printf '%s' "$INPUT_CA_DIGEST" | tr -d '[:space:]')
    export SHOAL_CA_DIGEST
    printf 'SHOAL_CA_DIGEST=%s\n' "$SHOAL_CA_DIGEST" >> "$GITHUB_ENV"
fi
shoal whoami
