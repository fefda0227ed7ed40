name: Set up Shoal
description: Installs the Shoal client, and logs in with the job's OIDC token. Logging in needs the permission `id-token` set to `write`.
inputs:
  from:
    description: The URL of a release, where its archives and SHA256SUMS are.
    required: true
  server:
    description: The API of the cluster, or several URLs separated by commas. Without it, the action only installs the client.
    default: ""
  ca-digest:
    description: The digest that `shoal ca show` prints. It is not a secret.
    default: ""
runs:
  using: composite
  steps:
    - shell: sh
      run: sh "$GITHUB_ACTION_PATH/action.sh"
      env:
        INPUT_FROM: ${{ inputs.from }}
        INPUT_SERVER: ${{ inputs.server }}
        INPUT_CA_DIGEST: ${{ inputs.ca-digest }}
